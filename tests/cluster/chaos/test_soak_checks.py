"""The soak's checks accept a correct history, and find each planted fault."""

from __future__ import annotations

import time
from subprocess import PIPE, Popen

import psutil
import pytest

from cluster.chaos.checker.payments import PaymentEvent, State
from cluster.chaos.soak import evidence
from cluster.chaos.soak.evidence import Payout, UtilityBill
from cluster.chaos.soak.scenario import (
    MEMORY,
    OPEN_FILES,
    UNUSED_SPACE,
    ResourceMonitor,
    check_levels,
    check_restarts,
    level_of,
)
from kibubu_shared.admin.layout import REVIEW, Layout
from kibubu_shared.admin.nodes import processes

PAYER, PAYEE, AMOUNT, FEE = 1, 2, 1_000, 50


def event(state: State = State.DONE, payment_id: int = 7, *, repeated: bool = False) -> PaymentEvent:
    return PaymentEvent(1, 0, payment_id, 1, state, "ok", AMOUNT, FEE, 0, 0, AMOUNT, "R", 0, PAYER, PAYEE, repeated)


@pytest.mark.parametrize(
    ("status", "events", "is_right"),
    [
        ("completed", [event(), event(repeated=True)], True),
        ("failed", [event(State.REFUSED)], True),
        ("completed", [], False),
        ("completed", [event(), event(payment_id=8)], False),
        ("failed", [event()], False),
        ("pending", [], False),
    ],
)
def test_a_payout_is_paid_once_exactly_if_it_completed(status, events, is_right) -> None:
    problems = list(evidence.check_payouts([Payout("id", PAYEE, AMOUNT, status)], events, [PAYEE]))
    assert len(problems) == (not is_right)


def test_a_payout_that_nobody_asked_for_is_found() -> None:
    assert "nobody paid out" in next(evidence.check_payouts([], [event()], [PAYEE]))


@pytest.mark.parametrize(
    ("states", "orders", "is_right"),
    [
        ([State.HELD, State.RELEASED], ["delivered"], True),
        ([State.HELD, State.CANCELLED], ["failed"], True),
        ([State.HELD], [], True),
        ([State.HELD, State.RELEASED], [], False),
        ([State.HELD, State.RELEASED], ["failed"], False),
        ([State.HELD, State.CANCELLED], ["delivered"], False),
        ([State.HELD], ["delivered", "delivered"], False),
        ([], [], False),
    ],
)
def test_a_bill_is_charged_exactly_if_it_was_delivered_once(states, orders, is_right) -> None:
    bill, taken = UtilityBill(7, "meter", was_answered=True), [("meter", status) for status in orders]
    assert len(list(evidence.check_bills([bill], [*map(event, states)], taken))) == (not is_right)


def test_an_order_without_a_payment_is_found() -> None:
    assert "nobody paid for" in next(evidence.check_bills([], [], [("meter", "delivered")]))


@pytest.mark.parametrize("times", [1, 2, 3])
def test_a_standing_order_is_paid_once_a_day(times) -> None:
    events = [event(payment_id=number) for number in range(times)]
    assert len(list(evidence.check_instalments([PAYER], events, days=2))) == (times != 2)


@pytest.mark.parametrize("error_minor", [0, 1])
def test_balances_follow_from_the_payments(error_minor) -> None:
    before, after = {PAYER: 5_000, PAYEE: 0}, {PAYER: 5_000 - AMOUNT - FEE, PAYEE: AMOUNT + error_minor}
    problems = evidence.check_balances(before, after, [event(State.HELD), event(State.RELEASED)])
    assert len(list(problems)) == error_minor


@pytest.mark.parametrize("resource", [MEMORY, OPEN_FILES, UNUSED_SPACE])
def test_a_leak_is_found_and_a_cache_that_fills_is_not(resource) -> None:
    leak = [(at_s, 100 + at_s / 30) for at_s in range(3_600)]
    cache = [(at_s, 100 + min(at_s, 900)) for at_s in range(3_600)]
    assert level_of("edge", resource, leak, 0, 3_600).keeps_growing
    assert not level_of("edge", resource, cache, 0, 3_600).keeps_growing


def test_a_crash_is_found_although_the_process_was_restarted() -> None:
    (problem,) = check_restarts({"n1": {1, 2}, "n2": {3, 4}, "sms": {5}}, {"n2": 1})
    assert problem.startswith("n1 was restarted")


def test_the_consoles_child_is_watched_as_the_compliance_worker(tmp_path, monkeypatch) -> None:
    with Popen(["sh", "-c", "sh -c 'echo $$; exec cat'; exit"], stdin=PIPE, stdout=PIPE) as console:
        worker_pid = int(console.stdout.readline())
        monkeypatch.setattr(processes, "find_process", lambda _: psutil.Process(console.pid))
        with ResourceMonitor(Layout(home=tmp_path, port_base=0), [REVIEW]) as monitor:
            monitor._sample()
    assert monitor.pids == {REVIEW: {console.pid}, "compliance": {worker_pid}}
    levels = monitor.levels(time.monotonic() - 600)
    assert [one.resource for one in levels if one.process == "compliance"] == [MEMORY, OPEN_FILES]


@pytest.mark.parametrize(("ran_s", "growth", "problems"), [(90, 0, 0), (90, 1, 1), (50, 0, 1), (0, 0, 1)])
def test_a_compliance_worker_that_stops_or_leaks_is_found(ran_s, growth, problems) -> None:
    series = [(at_s, 50 + growth * at_s) for at_s in range(ran_s)]
    assert len(list(check_levels([level_of("compliance", MEMORY, series, 0, 90)]))) == problems


@pytest.mark.parametrize("reserved", [1, 2])
def test_a_stalled_connector_is_found(reserved) -> None:
    bills = [UtilityBill(number, "meter") for number in range(3)]
    events = [event(State.HELD if number < reserved else State.RELEASED, number) for number in range(3)]
    assert len(list(evidence.check_progress(bills, events))) == (reserved == 2)
