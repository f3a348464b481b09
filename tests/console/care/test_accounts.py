from console.care.accounts import TEMPORARY_PINS
from node.payments.pin import problem_with


def test_the_ledger_takes_every_temporary_pin():
    assert len(TEMPORARY_PINS) > 5_000
    assert [pin for pin in TEMPORARY_PINS if problem_with(pin)] == []
