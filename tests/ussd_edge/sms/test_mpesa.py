"""Receipts in M-PESA's grammar, letter by letter: programs depend on each space and full stop."""

from __future__ import annotations

import pytest

from tests.ussd_edge.sms.events import both, event
from ussd_edge.sms.formatting import MPESA, Style

STYLE = Style(brand="M-PESA", grammar=MPESA)
PAYERS_END = (
    "New M-PESA balance is Ksh1,200.00. Transaction cost, Ksh7.00. Amount you can transact within the day is"
    " 499,500.00."
)


@pytest.mark.parametrize(
    ("kind", "payee", "news"),
    [
        (1, "", "Confirmed. Ksh500.00 sent to JOHN DOE 0712345678 on 6/7/24 at 5:03 PM. "),
        (2, "123456", "Confirmed. Ksh500.00 paid to JOHN DOE. on 6/7/24 at 5:03 PM."),
        (3, "888880", "Confirmed. Ksh500.00 sent to JOHN DOE for account A12 on 6/7/24 at 5:03 PM "),
        (4, "254712000001", "confirmed.You bought Ksh500.00 of airtime on 6/7/24 at 5:03 PM."),
        (4, "254712000003", "confirmed.You bought Ksh500.00 of airtime for 0712000003 on 6/7/24 at 5:03 PM."),
        (8, "12345", "Confirmed.on 6/7/24 at 5:03 PMWithdraw Ksh500.00 from 12345 - JOHN DOE "),
    ],
)
def test_what_a_payer_reads(kind: int, payee: str, news: str) -> None:
    made = event(kind, payee=payee, payer_can_send_today_minor=499_500_00)
    made.payment.payment.reference = "A12"
    assert both(made, STYLE)[0] == f"SG632NMUAB {news}{PAYERS_END}"


def test_what_a_receiver_reads() -> None:
    sent, deposited, returned = (both(event(kind, payer_can_send_today_minor=5), STYLE)[1] for kind in (1, 7, 12))
    end = "New M-PESA balance is Ksh400.00."
    assert (
        sent == f"SG632NMUAB Confirmed. You have received Ksh500.00 from WANJIKU 0712000001 on 6/7/24 at 5:03 PM {end}"
    )
    assert deposited == f"SG632NMUAB Confirmed. On 6/7/24 at 5:03 PM Give Ksh500.00 cash to WANJIKU {end}"
    assert returned == f"{sent} This payment was a return."


def test_a_zero_is_told_and_a_limit_that_nobody_knows_is_not() -> None:
    free = event()
    free.payment.outcome.fee_minor = 0
    assert both(free, STYLE)[0].endswith("Transaction cost, Ksh0.00.")
    assert both(event(payer_can_send_today_minor=0), STYLE)[0].endswith("within the day is 0.00.")


def test_who_has_chosen_another_language_keeps_it() -> None:
    made = event(payer_language="sw")
    assert both(made, STYLE)[0] == both(made, Style(brand="M-PESA"))[0]
