import pytest

from tests.console.conftest import database_table


@pytest.fixture
def database_settings(place):
    return database_table(place)
