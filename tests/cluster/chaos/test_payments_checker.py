"""The model of payments: a right history of all kinds has no problem, and every lie planted in it is found."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest
from kibubu.feed.v1 import feed_pb2

from cluster.chaos.checker import payments
from cluster.chaos.checker.payments import (
    BULK,
    CHALLENGED,
    MAY_BE_STOPPED,
    Attempt,
    PaymentEvent,
    PaymentEvidence,
    PaymentRule,
    Row,
    State,
    StopAttempt,
    check_payments,
)
from cluster.chaos.checker.records import Outcome
from node.ledger.statuses import PaymentKind, PaymentStatus

WANJIKU, OTIENO, AGENT, SHOP, NAKATO, SYSTEM, EMPLOYER = 1, 2, 3, 4, 5, 90, 91
SEND, TILL = int(PaymentKind.SEND_MONEY), int(PaymentKind.PAY_TILL)
_OPENING = {WANJIKU: 100_000, OTIENO: 100_000, AGENT: 500_000, SHOP: 50_000, NAKATO: 0}


def seen(number: int, kind: int, payer: int, payee: int, minor: int, **changes: object) -> PaymentEvent:
    plain = PaymentEvent(
        number * 10, 0, number, kind, State.DONE, "ok", minor, 0, 0, 0, 0, f"RECEIPT{number:03}", 0, payer, payee
    )
    return replace(plain, **changes)  # type: ignore[arg-type]


def end(one: PaymentEvent, position: int, state: State) -> PaymentEvent:
    return replace(one, position=position, offset=3, state=state)


_VOUCHER = seen(6, payments.VOUCHER, WANJIKU, SYSTEM, 6_000, fee_minor=70, state=State.HELD, status="voucher_waits")
_TAKEN_BACK = seen(7, payments.VOUCHER, WANJIKU, SYSTEM, 2_000, fee_minor=30, state=State.HELD, status="voucher_waits")
_ASKED_BACK = seen(
    9, payments.REVERSAL, OTIENO, WANJIKU, 5_000, original=1, state=State.HELD, status="reversal_is_reserved"
)
_STOPPED = seen(15, SEND, WANJIKU, OTIENO, 800, fee_minor=8, state=State.HELD, status=MAY_BE_STOPPED)
_NOT_STOPPED = seen(16, SEND, WANJIKU, OTIENO, 700, fee_minor=7, state=State.HELD, status=MAY_BE_STOPPED)


def question(number: int) -> PaymentEvent:
    return seen(number, SEND, WANJIKU, OTIENO, 600, fee_minor=6, state=State.CHALLENGED, status=CHALLENGED, receipt="")


_ANSWERED = seen(17, SEND, WANJIKU, OTIENO, 600, position=175, fee_minor=6)
_CHECKED = seen(
    19, SEND, WANJIKU, OTIENO, 600, position=195, fee_minor=6, state=State.HELD, status="held_for_review"
)  # fmt: skip
EVENTS = [
    seen(1, SEND, WANJIKU, OTIENO, 5_000, fee_minor=100),
    seen(2, payments.CASH_IN, AGENT, WANJIKU, 7_000, commission_minor=40),
    seen(3, payments.CASH_OUT, OTIENO, AGENT, 3_000, fee_minor=90, commission_minor=30),
    seen(4, TILL, WANJIKU, SHOP, 4_000, payee_fee_minor=20),
    seen(5, payments.REFUND, SHOP, WANJIKU, 2_500, original=4),
    _VOUCHER,
    _TAKEN_BACK,
    end(_VOUCHER, 80, State.RELEASED),
    seen(8, payments.REDEMPTION, SYSTEM, AGENT, 6_000, original=6, commission_minor=15),
    end(_TAKEN_BACK, 85, State.EXPIRED),
    _ASKED_BACK,
    seen(10, payments.REVERSAL, OTIENO, WANJIKU, 5_000, original=9, state=State.DECIDED),
    end(_ASKED_BACK, 100, State.RELEASED),
    seen(11, payments.REMITTANCE, WANJIKU, NAKATO, 10_000, fee_minor=50, arrived_minor=2_845),
    seen(12, payments.PAY_REQUEST, OTIENO, SHOP, 1_000, original=777),
    seen(13, SEND, WANJIKU, OTIENO, 900_000, state=State.REFUSED, status="insufficient_funds", receipt=""),
    seen(14, BULK, EMPLOYER, OTIENO, 1_111),
    _STOPPED,
    _NOT_STOPPED,
    end(_STOPPED, 165, State.CANCELLED),
    end(_NOT_STOPPED, 168, State.RELEASED),
    question(17),
    _ANSWERED,
    question(18),
    question(19),
    _CHECKED,
    replace(seen(1, SEND, WANJIKU, OTIENO, 5_000, fee_minor=100), position=150, repeated=True),
]
HOLDS = {
    WANJIKU: 100_000 - 5_100 + 7_000 - 4_000 + 2_500 - 6_070 + 5_000 - 10_050 - 707 - 606,
    OTIENO: 100_000 + 5_000 - 3_090 - 5_000 - 1_000 + 1_111 + 700 + 600,
    AGENT: 500_000 - 7_000 + 40 + 3_000 + 30 + 6_000 + 15,
    SHOP: 50_000 + 3_980 - 2_500 + 1_000,
    NAKATO: 2_845,
}


def told(one: PaymentEvent, answer: str = "") -> Attempt:
    return Attempt(
        one.payment_id, one.kind, Outcome.ACKNOWLEDGED, one.status, one.amount_minor, one.fee_minor, one.receipt,
        one.arrived_minor, answer=answer,
    )  # fmt: skip


STOPS = [
    StopAttempt(15, Outcome.UNKNOWN),
    StopAttempt(15, Outcome.ACKNOWLEDGED, "ok"),
    StopAttempt(16, Outcome.ACKNOWLEDGED, "payer_is_no_party_of_the_original", by_payer=False),
    StopAttempt(16, Outcome.ACKNOWLEDGED, "too_late_to_stop"),
]


def right() -> PaymentEvidence:
    first = [one for one in EVENTS if not one.repeated and one.position == one.payment_id * 10 and one.kind != BULK]
    answers = [told(one) for one in first]
    answers = [replace(one, request=777) if one.kind == payments.PAY_REQUEST else one for one in answers]
    answers += [answers[0], Attempt(2, payments.CASH_IN, Outcome.UNKNOWN), Attempt(99, SEND, Outcome.NOT_APPLIED)]
    answers += [told(_ANSWERED, "right"), told(_ANSWERED), Attempt(18, SEND, Outcome.UNKNOWN), told(_CHECKED, "wrong")]
    nodes = {node: list(EVENTS) for node in ("n1", "n2", "n3")}
    rows = [Row(OTIENO, 1_111, True)]
    return PaymentEvidence(answers, nodes, dict(_OPENING), dict(HOLDS), rows, list(STOPS), {WANJIKU: 606})


def with_events(*more: PaymentEvent, without: int = 0, **changed: PaymentEvent) -> PaymentEvidence:
    """Every node tells the same wrong thing."""
    events = [changed.get(f"p{one.payment_id}", one) for one in EVENTS if one.payment_id != without]
    return replace(right(), seen={node: [*events, *more] for node in ("n1", "n2")})


def with_told(at: int, **changes: object) -> PaymentEvidence:
    answers = list(right().attempts)
    answers[at] = replace(answers[at], **changes)  # type: ignore[arg-type]
    return replace(right(), attempts=answers)


def with_stops(*stops: StopAttempt) -> PaymentEvidence:
    return replace(right(), stops=stops)


def test_the_model_speaks_the_wires_numbers() -> None:
    assert [PaymentStatus[name.upper()] for name in (CHALLENGED, MAY_BE_STOPPED, payments.TOO_LATE)] == [
        PaymentStatus.PAYMENT_CHALLENGED, PaymentStatus.MAY_STILL_BE_STOPPED, PaymentStatus.TOO_LATE_TO_STOP,
    ]  # fmt: skip
    assert {state.name: state.value for state in State} == {
        name.removeprefix("PAYMENT_STATE_"): value for name, value in feed_pb2.PaymentState.items() if value
    }
    assert (payments.VOUCHER, payments.CASH_IN, payments.CASH_OUT, payments.REDEMPTION, payments.REVERSAL) == (
        PaymentKind.SEND_TO_UNREGISTERED, PaymentKind.CASH_IN, PaymentKind.CASH_OUT, PaymentKind.REDEEM_VOUCHER,
        PaymentKind.REVERSAL,
    )  # fmt: skip
    assert (payments.REFUND, payments.REMITTANCE, payments.PAY_REQUEST, BULK) == (
        PaymentKind.REFUND, PaymentKind.REMITTANCE, PaymentKind.PAY_REQUEST, PaymentKind.BULK_PAYOUT,
    )  # fmt: skip


def test_a_right_history_has_no_problem() -> None:
    verdict = check_payments(right())
    assert verdict.problems == []
    with pytest.raises(ValueError, match="at least one node"):
        check_payments(replace(right(), seen={}))


def _at(payment_id: int) -> int:
    return next(at for at, one in enumerate(right().attempts) if one.payment_id == payment_id)


Lie = tuple[PaymentRule, Callable[[], PaymentEvidence]]
_SECOND = seen(20, payments.REDEMPTION, SYSTEM, AGENT, 6_000, original=6)
LIES: dict[str, Lie] = {
    "a node misses one": (
        PaymentRule.NODES_DIFFER, lambda: replace(right(), seen={"n1": EVENTS, "n2": EVENTS[:-1]}),
    ),
    "a node tells another amount": (
        PaymentRule.NODES_DIFFER,
        lambda: replace(right(), seen={"n1": EVENTS, "n2": [replace(EVENTS[0], amount_minor=1), *EVENTS[1:]]}),
    ),
    "an answered one is gone": (PaymentRule.LOST, lambda: with_events(without=1)),
    "another amount was told": (PaymentRule.ANSWER_DIFFERS, lambda: with_told(1, amount_minor=6_999)),
    "a refusal was told for what was done": (PaymentRule.ANSWER_DIFFERS, lambda: with_told(2, status="pin_wrong")),
    "another fee was told": (PaymentRule.ANSWER_DIFFERS, lambda: with_told(2, fee_minor=91)),
    "a retry has another receipt": (PaymentRule.RETRY_DIFFERS, lambda: with_told(-7, receipt="OTHER00000")),
    "a sure failure is there": (
        PaymentRule.FAILED_BUT_DONE, lambda: with_told(2, outcome=Outcome.NOT_APPLIED, status="", receipt=""),
    ),
    "one that nobody asked for": (
        PaymentRule.PHANTOM, lambda: with_events(seen(21, SEND, WANJIKU, OTIENO, 1)),
    ),
    "one id twice": (
        PaymentRule.DECIDED_TWICE, lambda: with_events(replace(EVENTS[1], position=200)),
    ),
    "two with one receipt": (
        PaymentRule.RECEIPT_TWICE, lambda: with_events(p12=replace(EVENTS[14], receipt=EVENTS[0].receipt)),
    ),
    "a second refund is too much": (
        PaymentRule.REVERSED_TOO_MUCH, lambda: with_events(seen(22, payments.REFUND, SHOP, WANJIKU, 1_501, original=4)),
    ),
    "what is reserved counts too": (
        PaymentRule.REVERSED_TOO_MUCH,
        lambda: with_events(
            seen(22, payments.REVERSAL, OTIENO, WANJIKU, 1, original=1, state=State.HELD, status="reversal_is_reserved")
        ),
    ),
    "a reversal of nothing": (
        PaymentRule.REVERSED_TOO_MUCH, lambda: with_events(seen(22, payments.REFUND, SHOP, WANJIKU, 5, original=404)),
    ),
    "released and expired": (
        PaymentRule.ENDED_TWICE, lambda: with_events(end(_VOUCHER, 210, State.EXPIRED)),
    ),
    "the end of what was never reserved": (
        PaymentRule.ENDED_TWICE, lambda: with_events(end(EVENTS[0], 210, State.RELEASED)),
    ),
    "a voucher paid out twice": (PaymentRule.REDEEMED_WRONG, lambda: with_events(_SECOND)),
    "a voucher paid out with another amount": (
        PaymentRule.REDEEMED_WRONG, lambda: with_events(p8=replace(EVENTS[8], amount_minor=5_999)),
    ),
    "a voucher's money gone and nobody paid": (PaymentRule.REDEEMED_WRONG, lambda: with_events(without=8)),
    "an expired voucher paid out": (
        PaymentRule.REDEEMED_WRONG, lambda: with_events(replace(_SECOND, original=7, amount_minor=2_000)),
    ),
    "a request paid twice": (
        PaymentRule.REQUEST_PAID_TWICE,
        lambda: replace(
            with_events(seen(23, payments.PAY_REQUEST, OTIENO, SHOP, 1_000)),
            attempts=[*right().attempts, Attempt(23, payments.PAY_REQUEST, Outcome.UNKNOWN, request=777)],
        ),
    ),
    "another amount arrived abroad": (
        PaymentRule.CROSSED_DIFFERS, lambda: with_events(p11=replace(EVENTS[13], arrived_minor=2_844)),
    ),
    "a row paid twice": (
        PaymentRule.BATCH_DIFFERS, lambda: with_events(seen(24, BULK, EMPLOYER, OTIENO, 1_111)),
    ),
    "a row told and not paid": (PaymentRule.BATCH_DIFFERS, lambda: with_events(without=14)),
    "an answer counted twice": (
        PaymentRule.ANSWERED_TWICE, lambda: with_events(replace(_ANSWERED, position=220, receipt="OTHER00000")),
    ),
    "a question after the payment": (
        PaymentRule.DECIDED_TWICE, lambda: with_events(replace(question(1), position=220)),
    ),
    "a question that was told and is gone": (
        PaymentRule.LOST, lambda: with_events(without=18),
    ),
    "another amount was asked about": (
        PaymentRule.ANSWER_DIFFERS, lambda: with_told(_at(18), amount_minor=601),
    ),
    "paid before the question was answered": (
        PaymentRule.PAID_UNANSWERED, lambda: with_events(replace(_ANSWERED, payment_id=18, receipt="OTHER00000")),
    ),
    "paid though the answer surely did not arrive": (
        PaymentRule.PAID_UNANSWERED,
        lambda: with_told(-4, outcome=Outcome.NOT_APPLIED, status="", receipt=""),
    ),
    "a wrong answer paid": (
        PaymentRule.ANSWER_IGNORED, lambda: with_told(-4, answer="wrong"),
    ),
    "a wrong answer paid, in every log": (
        PaymentRule.ANSWER_IGNORED,
        lambda: replace(
            right(), seen={"n1": [replace(one, state=State.DONE) if one == _CHECKED else one for one in EVENTS]}
        ),
    ),
    "what was stopped arrived": (
        PaymentRule.STOP_UNDONE, lambda: with_stops(*STOPS[:2], StopAttempt(16, Outcome.ACKNOWLEDGED, "ok")),
    ),
    "what was stopped is still reserved": (
        PaymentRule.STOP_UNDONE,
        lambda: replace(right(), seen={"n1": [one for one in EVENTS if one.position != 165]}),
    ),
    "a late stop came back": (
        PaymentRule.STOP_LIED, lambda: with_stops(STOPS[0], StopAttempt(15, Outcome.ACKNOWLEDGED, "too_late_to_stop")),
    ),
    "stopped by nobody": (PaymentRule.STOPPED_BY_NOBODY, with_stops),
    "stopped by a stranger": (
        PaymentRule.STOPPED_BY_NOBODY, lambda: with_stops(StopAttempt(15, Outcome.UNKNOWN, by_payer=False)),
    ),
    "stopped by a stop that surely failed": (
        PaymentRule.STOPPED_BY_NOBODY, lambda: with_stops(StopAttempt(15, Outcome.NOT_APPLIED)),
    ),
    "neither arrived nor came back": (
        PaymentRule.NEVER_ENDED, lambda: replace(right(), seen={"n1": [one for one in EVENTS if one.position != 168]}),
    ),
    "a stopped send's fee stayed reserved": (
        PaymentRule.RESERVED_DIFFERS, lambda: replace(right(), reserved={WANJIKU: 614}),
    ),
    "a stopped send's fee is gone": (
        PaymentRule.BALANCE_DIFFERS, lambda: replace(right(), holds=HOLDS | {WANJIKU: HOLDS[WANJIKU] - 8}),
    ),
    "a shilling too much": (
        PaymentRule.BALANCE_DIFFERS, lambda: replace(right(), holds=HOLDS | {OTIENO: HOLDS[OTIENO] + 100}),
    ),
    "a commission that nobody got": (
        PaymentRule.BALANCE_DIFFERS, lambda: replace(right(), holds=HOLDS | {AGENT: HOLDS[AGENT] - 40}),
    ),
}  # fmt: skip


@pytest.mark.parametrize("name", LIES)
def test_a_planted_lie_is_found(name: str) -> None:
    rule, plant = LIES[name]
    verdict = check_payments(plant())
    assert verdict.counts[rule], f"found only {dict(verdict.counts)}"
    assert any(problem.startswith(rule) for problem in verdict.problems)


def test_every_rule_has_a_lie_that_breaks_it() -> None:
    assert {rule for rule, _ in LIES.values()} == set(PaymentRule)


def test_an_unanswered_payment_may_be_there_or_not() -> None:
    unknown = {"outcome": Outcome.UNKNOWN, "status": "", "receipt": "", "amount_minor": 0, "fee_minor": 0}
    assert check_payments(with_told(3, **unknown)).problems == []
    never = replace(right(), attempts=[*right().attempts, Attempt(98, SEND, Outcome.UNKNOWN)])
    assert check_payments(never).problems == []
