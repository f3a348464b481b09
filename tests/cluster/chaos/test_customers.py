"""Payments of people: each lie about one is found."""

from __future__ import annotations

import asyncio
from collections import Counter

import pytest

from cluster.chaos import customers
from cluster.chaos.checker.records import Outcome
from cluster.chaos.customers import CustomerPayment, check_customer_payments
from kibubu_shared.admin.layout import Layout
from ussd_edge.menu import texts

_OK, _REFUSED, _NOT, _UNKNOWN = "ok", "refused", "not", "unknown"


def paid(amount_minor: int, told: str) -> CustomerPayment:
    outcome = {_NOT: Outcome.NOT_APPLIED, _UNKNOWN: Outcome.UNKNOWN}.get(told, Outcome.ACKNOWLEDGED)
    return CustomerPayment("a", "b", amount_minor, "ussd", outcome, told == _OK)


@pytest.mark.parametrize(
    ("told", "times", "is_right"),
    [
        (_OK, 1, True),
        (_OK, 0, False),  # lost
        (_OK, 2, False),  # paid twice
        (_REFUSED, 0, True),
        (_REFUSED, 1, False),
        (_NOT, 0, True),
        (_NOT, 1, False),
        (_UNKNOWN, 0, True),
        (_UNKNOWN, 1, True),
        (_UNKNOWN, 2, False),
    ],
)
def test_a_payment_moves_its_money_as_often_as_was_told(told: str, times: int, is_right: bool) -> None:
    problems = check_customer_payments([paid(500, told)], Counter({("a", "b", 500): times}))
    assert (problems == []) is is_right


def test_money_that_nobody_sent_is_found() -> None:
    (problem,) = check_customer_payments([], Counter({("a", "b", 700): 1}))
    assert problem == "payment of 700 from a to b: moved 1 times, must be 0"


@pytest.mark.parametrize(
    ("screen", "allowed"),
    [
        ("Sent KES 5 to Phone.", [1]),
        (texts.NOT_PAID, [0]),
        (texts.LOST, [0, 1]),
        (texts.BROKEN, [0]),  # an error after paying is a fault of the edge
    ],
)
def test_the_first_screen_decides_how_often_money_may_move(screen, allowed, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(customers, "_post", lambda *request: f"END {screen}")
    payment = CustomerPayment("a", "b", 500, "ussd")
    asyncio.run(customers.CustomerTraffic(Layout(home=tmp_path, port_base=0), None)._dial(payment))
    accepted = [times for times in range(3) if not check_customer_payments([payment], Counter({payment.key: times}))]
    assert accepted == allowed
