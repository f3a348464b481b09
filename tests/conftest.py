"""In which order and lane tests run (tests/run), and how hard the random ones look.
`pytest --hypothesis-profile=thorough` looks much longer."""

import gc
import os

import pytest
from hypothesis import HealthCheck, settings

import node.installed  # noqa: F401 (tests of the lower layers use the products' payment kinds and settings)
from kibubu_client.operator import DEFAULT_OPERATOR, current_operator, operator_of, use_operator
from tests.fork_server import forking

_ONLY_COMPUTE = (
    "tests/ledger/", "tests/simulation/", "tests/ussd_edge/menu/", "tests/payments/", "tests/architecture/",
    "tests/kibubu_shared/tables/", "tests/fraud/simulate/", "tests/kibubu_shared/process/test_kernel_cache.py",
    *(f"tests/fraud/test_{name}.py" for name in ("comparison", "journeys", "holdout", "model", "trees", "tuning")),
    *(f"tests/storage/books/test_{name}.py" for name in ("closings", "id_runs", "row_chunks", "row_store", "verify")),
    *(f"tests/cluster/chaos/test_{name}.py" for name in ("checker", "saved_run")),
    *(f"tests/cluster/bench/test_{name}.py" for name in ("compare", "report")),
    "tests/service/test_warm_up.py", "tests/kibubu_client/test_phones.py", "tests/ussd_edge/test_catalogues.py",
    "tests/ussd_edge/gateways/test_formats.py",
)  # fmt: skip
_INSTALLING = (
    "tests/install/test_application.py",
    "tests/install/test_extras.py",
    "tests/install/deploy/test_images.py",
)
_UNHURRIED = [HealthCheck.too_slow, HealthCheck.function_scoped_fixture]
settings.register_profile(
    "default", max_examples=150, derandomize=True, deadline=None, suppress_health_check=_UNHURRIED
)
settings.register_profile(
    "thorough", max_examples=5_000, derandomize=False, deadline=None, suppress_health_check=_UNHURRIED
)
settings.load_profile("default")
gc.set_threshold(10_000)
os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")  # its threads spin for a while after each start of a process
os.environ.pop("KIBUBU_CLUSTER", None)  # on a workstation it names the real cluster, which no test may reach


@pytest.fixture(autouse=True, scope="session")
def _forked_services():
    with forking():
        yield


@pytest.fixture(autouse=True)
def as_operator():
    """Return a function that sets the `[operator]` table until the test ends: `as_operator(country="SN")`."""
    before = current_operator()
    yield lambda **table: use_operator(operator_of(**table))
    use_operator(before)


@pytest.fixture(autouse=True, scope="module")
def _default_operator():
    """Undo the `[operator]` table of any configuration file that a module's fixtures loaded."""
    yield
    use_operator(DEFAULT_OPERATOR)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection_modifyitems(items):
    for item in items:
        if item.nodeid.startswith(_ONLY_COMPUTE):
            item.add_marker(pytest.mark.unhurried)
        if item.get_closest_marker("unhurried"):  # it gets no processor while a cluster beside it is under load
            item.add_marker(pytest.mark.timeout(3_600), append=False)
    yield
    # The shared cluster takes a fifth of a core even when idle, so the files that do without it come first.
    sharing = {item.path for item in items if "cluster" in item.fixturenames}
    items.sort(key=lambda item: (item.path in sharing, _turn(item)))


def _turn(item):
    """The unhurried lane first installs and compiles what clusters will need. It ends with the seeds, which can
    use all processors. The console's days share a cluster for each database, so they come together, and the morning
    after ends them."""
    if item.nodeid.startswith("tests/guards/"):  # these share a cluster too
        return 8
    if item.nodeid.startswith("tests/console/days/"):
        late = 2 if "tomorrow" in item.fixturenames else "pair" in item.fixturenames  # a pair adds bank statements
        return 2 + 3 * ("postgresql" in item.name) + late
    if item.nodeid.startswith(_INSTALLING) and item.get_closest_marker("unhurried"):
        return -1
    return int(item.nodeid.startswith("tests/simulation/test_seeds.py"))


def pytest_collection_finish():
    gc.freeze()  # the collected tests live to the end
