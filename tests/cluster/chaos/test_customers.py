"""Payments of people: each lie about one is found."""

from __future__ import annotations

import asyncio
from collections import Counter

import pytest

from cluster.chaos import customers
from cluster.chaos.checker.records import Outcome
from cluster.chaos.customers import CustomerPayment, check_customer_payments
from kibubu_shared.admin.layout import Layout
from ussd_edge.gateways import GATEWAYS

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


@pytest.mark.parametrize("clocks_jump", [False, True])
def test_session_ids_are_unique_to_the_edge_only_if_clocks_jump(clocks_jump, tmp_path, monkeypatch) -> None:
    sessions = []
    monkeypatch.setattr(customers, "_post", lambda edge, msisdn, session, text: sessions.append(session) or "END Sent")
    traffic = customers.CustomerTraffic(Layout(home=tmp_path, port_base=0), None, clocks_jump=clocks_jump)
    asyncio.run(traffic._dial(CustomerPayment("a", "b", 500, "ussd")))
    assert [GATEWAYS["africastalking"].is_unique(one) for one in sessions] == [clocks_jump]
