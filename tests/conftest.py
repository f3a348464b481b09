"""How hard the random tests look, none of them timed. `pytest --hypothesis-profile=thorough` looks much longer."""

import pytest
from hypothesis import HealthCheck, settings

_UNHURRIED = [HealthCheck.too_slow, HealthCheck.function_scoped_fixture]
settings.register_profile("default", max_examples=150, deadline=None, suppress_health_check=_UNHURRIED)
settings.register_profile("thorough", max_examples=5_000, deadline=None, suppress_health_check=_UNHURRIED)
settings.load_profile("default")


def pytest_collection_modifyitems(items):
    """An unhurried test gets no processor for as long as a cluster beside it is under load."""
    for item in items:
        if item.get_closest_marker("unhurried"):
            item.add_marker(pytest.mark.timeout(3_600), append=False)
