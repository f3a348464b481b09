import pytest

from tests.console.compliance.officer import Officer


@pytest.fixture
def officer(office):
    return Officer(office)
