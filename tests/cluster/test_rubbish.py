"""Whatever is typed at any place of the menu, the real edge and the real ledger answer with a screen, and no money
moves without a PIN."""

from __future__ import annotations

import secrets

import pytest

from cluster.operations.inspection import wait_for_followers
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import Layout
from tests.cluster.phone import Customer, balance_minor, dial_now
from ussd_edge.menu import texts
from ussd_edge.septets import fits

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(280)]
RUBBISH = [
    "", " ", "0", "00", "-1", "1.999", "1,000", "9" * 30, "\u0663\u0663\u0663", "abc", "0712", "254712000001", "*",
    "#", "98", "\x182", "\x1a1", "\x1915", "1'--", "<b>", "\u202e1", "NaN", "1e5", "\u0661",
]  # fmt: skip
PLACES = [
    "1", "1*{payee}", "1*{payee}*500", "2", "2*123456", "2*123456*50", "3", "3*888880", "3*888880*X", "4*1", "4*1*50",
    "4*2", "6", "7", "7*20001", "8", "8*0733999999", "9*2", "9*3", "9*4", "9*5", "9*6", "9*6*{payee}", "9*7", "10*1",
    "10*2", "10*3", "11*1", "11*2", "11*3", "12", "12*256772000001",
]  # fmt: skip


def test_rubbish_is_answered_with_a_screen_and_moves_nothing(
    cluster: Layout, operator: Caller, customer: Customer
) -> None:
    payer, payee = customer(name="Njeri"), customer(name="Kamau")
    wait_for_followers(cluster, operator)
    for place in PLACES:
        for typed in RUBBISH:
            shown = dial_now(cluster, payer, f"{place.format(payee=payee)}*{typed}", secrets.token_hex(8))
            assert shown.startswith(("CON ", "END ")), (place, typed, shown)
            assert texts.BROKEN not in shown, (place, typed, shown)
            assert fits(shown[4:]), (place, typed, shown)
    assert (balance_minor(operator, payer), balance_minor(operator, payee)) == (1_000_000, 1_000_000)
