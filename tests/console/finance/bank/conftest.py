import pytest

from tests.console.finance.bank.desk import Desk


@pytest.fixture
def bank(records, index):
    return Desk(records, index)
