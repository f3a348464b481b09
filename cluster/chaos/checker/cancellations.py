"""Checks stopped payments and step-up challenges.

A payment reported as stopped moved no money, a stop reported as too late changed nothing, and every unstopped payment
arrived. A challenge that was unanswered or answered wrongly paid nothing, and one answered correctly paid once.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping

from cluster.chaos.checker.payment_evidence import (
    MAY_BE_STOPPED,
    RIGHT,
    STOPPED,
    TOO_LATE,
    PaymentEvent,
    PaymentEvidence,
    PaymentRule,
    PaymentVerdict,
    State,
    StopAttempt,
    named,
)
from cluster.chaos.checker.records import Outcome


def check_stops(
    evidence: PaymentEvidence, decided: Mapping[int, PaymentEvent], ends: Mapping[int, State], verdict: PaymentVerdict
) -> None:
    stops: dict[int, list[StopAttempt]] = defaultdict(list)
    for stop in evidence.stops:
        stops[stop.payment_id].append(stop)
    for number, attempts in stops.items():
        statuses = {stop.status for stop in attempts if stop.outcome is Outcome.ACKNOWLEDGED}
        end = ends.get(number)
        if STOPPED in statuses and end is not State.CANCELLED:
            verdict.add(PaymentRule.STOP_UNDONE, f"payment {number:032x}: {_ended(end)}")
        if TOO_LATE in statuses and end is not State.RELEASED:
            verdict.add(PaymentRule.STOP_LIED, f"payment {number:032x}: {_ended(end)}")
    for number, one in decided.items():
        if one.status != MAY_BE_STOPPED or one.payer not in evidence.own:
            continue
        may_have = any(stop.by_payer and stop.outcome is not Outcome.NOT_APPLIED for stop in stops[number])
        if ends.get(number) is State.CANCELLED and not may_have:
            verdict.add(PaymentRule.STOPPED_BY_NOBODY, named(one))
        if number not in ends:
            verdict.add(PaymentRule.NEVER_ENDED, named(one))


def _ended(end: State | None) -> str:
    return end.name.lower() if end is not None else "it has not ended"


def check_reserved(
    evidence: PaymentEvidence, decided: Mapping[int, PaymentEvent], ends: Mapping[int, State], verdict: PaymentVerdict
) -> None:
    """Check that each account's reserved money equals its open held payments, so stopped payments left nothing
    behind.
    """
    reserved: Counter[int] = Counter()
    for one in decided.values():
        if one.state is State.HELD and one.payment_id not in ends:
            reserved[one.payer] += one.amount_minor + one.fee_minor
    for account, minor in evidence.reserved.items():
        if reserved[account] != minor:
            text = f"account {account}: has {minor} reserved, its payments {reserved[account]}"
            verdict.add(PaymentRule.RESERVED_DIFFERS, text)


def check_questions(
    evidence: PaymentEvidence,
    challenged: Mapping[int, PaymentEvent],
    decided: Mapping[int, PaymentEvent],
    verdict: PaymentVerdict,
) -> None:
    given: dict[int, set[str]] = defaultdict(set)
    for attempt in evidence.attempts:
        if attempt.answer and attempt.outcome is not Outcome.NOT_APPLIED:
            given[attempt.payment_id].add(attempt.answer)
    for number, question in challenged.items():
        followed = decided.get(number)
        if followed is None or question.payer not in evidence.own:
            continue  # The balance check catches money that moved without a decision.
        if not given[number]:
            verdict.add(PaymentRule.PAID_UNANSWERED, named(followed))
        elif RIGHT not in given[number] and _pays(followed):
            verdict.add(PaymentRule.ANSWER_IGNORED, f"{named(followed)}, answered {', '.join(sorted(given[number]))}")


def _pays(one: PaymentEvent) -> bool:
    return one.state is State.DONE or one.status == MAY_BE_STOPPED
