"""Each outcome has one who is to blame for it, or nobody."""

from __future__ import annotations

from node.ledger.statuses import PaymentStatus
from node.payments import status_categories
from node.payments.status_categories import FAULTS


def test_every_status_is_in_the_table_once() -> None:
    missing = [status.name for status in PaymentStatus if status not in FAULTS]
    assert missing == [], "whose fault is it? node/payments/status_categories.py must say"
    assert len(status_categories._NOBODY) + len(status_categories._CUSTOMER) + len(status_categories._OPERATOR) == len(
        FAULTS
    )
