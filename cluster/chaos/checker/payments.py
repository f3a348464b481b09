"""Checks payments of every kind against a simple model: the clients' answers, each node's events and the balances.

This includes stopped payments and step-up challenges.

It is pure, and depends on the platform only through the numbers of its protocol.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence

from cluster.chaos.checker.payment_evidence import (
    BULK,
    CASH_IN,
    CHALLENGED,
    ENDS,
    MAY_BE_STOPPED,
    MOVES,
    PAY_REQUEST,
    REDEMPTION,
    REFUND,
    REMITTANCE,
    REVERSAL,
    RIGHT,
    STOPPED,
    TOO_LATE,
    VOUCHER,
    Attempt,
    PaymentEvent,
    PaymentEvidence,
    PaymentRule,
    PaymentVerdict,
    State,
    StopAttempt,
    named,
)
from cluster.chaos.checker.records import Outcome

# Checks stopped payments and step-up challenges.
#
# A payment reported as stopped moved no money, a stop reported as too late changed nothing, and every unstopped payment
# arrived. A challenge that was unanswered or answered wrongly paid nothing, and one answered correctly paid once.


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


def check_payments(evidence: PaymentEvidence) -> PaymentVerdict:
    """Check all payments and return the problems found. Raises ValueError if there are no events from any node."""
    if not evidence.seen:
        raise ValueError("seen: at least one node's events are needed")
    verdict = PaymentVerdict()
    first_node, seen = next(iter(sorted(evidence.seen.items())))
    for node, events in evidence.seen.items():
        if list(events) != list(seen):
            verdict.add(PaymentRule.NODES_DIFFER, f"{first_node} has {len(seen)} events, {node} has {len(events)}")
    challenged, decided = _decided(seen, verdict)
    _check_attempts(evidence, challenged, decided, verdict)
    ends = _check_ends(seen, decided, verdict)
    moved = {one.payment_id for one in seen if one.state in MOVES and not one.repeated}
    ended = {number for number, end in ends.items() if end in (State.CANCELLED, State.EXPIRED)}
    check_stops(evidence, decided, ends, verdict)
    check_reserved(evidence, decided, ends, verdict)
    check_questions(evidence, challenged, decided, verdict)
    _check_reversals(decided, ended, verdict)
    _check_vouchers(decided, moved, verdict)
    _check_requests(evidence, decided, ended, verdict)
    _check_batches(evidence, decided, verdict)
    _check_balances(evidence, seen, decided, verdict)
    return verdict


def _decided(
    seen: Sequence[PaymentEvent], verdict: PaymentVerdict
) -> tuple[dict[int, PaymentEvent], dict[int, PaymentEvent]]:
    """Return the challenge and the first decision of each payment, by ID, and report duplicates."""
    challenged: dict[int, PaymentEvent] = {}
    decided: dict[int, PaymentEvent] = {}
    receipts: dict[str, int] = {}
    for one in seen:
        if one.repeated or one.state in ENDS:
            continue
        before = challenged if one.state is State.CHALLENGED else decided
        if one.payment_id in before or (before is challenged and one.payment_id in decided):
            is_answer = before is decided and one.payment_id in challenged
            verdict.add(PaymentRule.ANSWERED_TWICE if is_answer else PaymentRule.DECIDED_TWICE, named(one))
            continue
        before[one.payment_id] = one
        if one.receipt and receipts.setdefault(one.receipt, one.payment_id) != one.payment_id:
            verdict.add(PaymentRule.RECEIPT_TWICE, f"{one.receipt} of {named(one)}")
    return challenged, decided


def _check_attempts(
    evidence: PaymentEvidence,
    challenged: Mapping[int, PaymentEvent],
    decided: Mapping[int, PaymentEvent],
    verdict: PaymentVerdict,
) -> None:
    by_id: dict[int, list[Attempt]] = defaultdict(list)
    for attempt in evidence.attempts:
        by_id[attempt.payment_id].append(attempt)
    for number, attempts in by_id.items():
        questions = [one for one in attempts if one.status == CHALLENGED]
        answers = [one for one in attempts if one.outcome is Outcome.ACKNOWLEDGED and one.status != CHALLENGED]
        _check_same(number, questions, challenged.get(number), verdict)
        _check_same(number, answers, decided.get(number), verdict)
        stored = decided.get(number) or challenged.get(number)
        if stored is not None and all(one.outcome is Outcome.NOT_APPLIED for one in attempts):
            verdict.add(PaymentRule.FAILED_BUT_DONE, named(stored))
    for stored in (*challenged.values(), *decided.values()):
        if stored.payment_id not in by_id and stored.kind != BULK and stored.payer in evidence.own:
            verdict.add(PaymentRule.PHANTOM, named(stored))


def _check_same(number: int, attempts: Sequence[Attempt], stored: PaymentEvent | None, verdict: PaymentVerdict) -> None:
    """Check that all answers about one challenge or payment agree with each other and with the log."""
    if any(_answer(one) != _answer(attempts[0]) for one in attempts):
        verdict.add(PaymentRule.RETRY_DIFFERS, f"payment {number:032x}: {sorted({one.status for one in attempts})}")
    if stored is None and any(one.receipt or one.status == CHALLENGED for one in attempts):
        verdict.add(PaymentRule.LOST, f"payment {number:032x}, told {attempts[0].status} {attempts[0].receipt}")
    if stored is not None:
        for one in attempts[:1]:
            _check_answer(one, stored, verdict)


def _answer(one: Attempt) -> tuple[str, int, int, str]:
    return one.status, one.amount_minor, one.fee_minor, one.receipt


def _check_answer(attempt: Attempt, stored: PaymentEvent, verdict: PaymentVerdict) -> None:
    has = (stored.status, stored.amount_minor, stored.fee_minor, stored.receipt)
    if _answer(attempt) != has or attempt.kind != stored.kind:
        verdict.add(PaymentRule.ANSWER_DIFFERS, f"{named(stored)}: told {_answer(attempt)}, has {has}")
    if attempt.kind == REMITTANCE and stored.state is State.DONE and attempt.quoted_minor != stored.arrived_minor:
        text = f"{named(stored)}: quoted {attempt.quoted_minor}, arrived {stored.arrived_minor}"
        verdict.add(PaymentRule.CROSSED_DIFFERS, text)


def _check_ends(
    seen: Sequence[PaymentEvent], decided: Mapping[int, PaymentEvent], verdict: PaymentVerdict
) -> dict[int, State]:
    """Return how each held payment ended, and report any that ended twice or was never held."""
    ends: dict[int, State] = {}
    for one in seen:
        if one.state not in ENDS:
            continue
        first = decided.get(one.payment_id)
        place = (one.position, one.offset)
        was_held = first is not None and first.state is State.HELD and (first.position, first.offset) < place
        if one.payment_id in ends or not was_held:
            verdict.add(PaymentRule.ENDED_TWICE, f"{named(one)}: {one.state.name.lower()}")
        ends.setdefault(one.payment_id, one.state)
    return ends


def _taking(decided: Mapping[int, PaymentEvent], ended: set[int], *kinds: int) -> Iterator[PaymentEvent]:
    """Yield the payments of these kinds that have moved or still reserve money."""
    for one in decided.values():
        if one.kind in kinds and one.state in (State.DONE, State.HELD) and one.payment_id not in ended:
            yield one


def _check_reversals(decided: Mapping[int, PaymentEvent], ended: set[int], verdict: PaymentVerdict) -> None:
    taken: Counter[int] = Counter()
    for one in _taking(decided, ended, REVERSAL, REFUND):
        taken[one.original] += one.amount_minor
    for number, minor in taken.items():
        original = decided.get(number)
        if original is None or minor > original.amount_minor:
            most = original.amount_minor if original is not None else 0
            verdict.add(PaymentRule.REVERSED_TOO_MUCH, f"{minor} of payment {number:032x}, which was {most}")


def _check_vouchers(decided: Mapping[int, PaymentEvent], moved: set[int], verdict: PaymentVerdict) -> None:
    """Check that a voucher's sender is debited if and only if the voucher is redeemed once, in full."""
    paid: dict[int, list[PaymentEvent]] = defaultdict(list)
    for one in decided.values():
        if one.kind == REDEMPTION and one.state is State.DONE:
            paid[one.original].append(one)
    vouchers = {number: one for number, one in decided.items() if one.kind == VOUCHER}
    for number in {*paid, *(number for number in vouchers if number in moved)}:
        voucher, payouts = vouchers.get(number), paid[number]
        whole = voucher is not None and [one.amount_minor for one in payouts] == [voucher.amount_minor]
        if not whole or number not in moved:
            verdict.add(PaymentRule.REDEEMED_WRONG, f"voucher {number:032x}: {len(payouts)} times")


def _check_requests(
    evidence: PaymentEvidence, decided: Mapping[int, PaymentEvent], ended: set[int], verdict: PaymentVerdict
) -> None:
    request_of = {one.payment_id: one.request for one in evidence.attempts if one.request}
    paid = Counter(one.original or request_of.get(one.payment_id, 0) for one in _taking(decided, ended, PAY_REQUEST))
    for number, times in paid.items():
        if number and times > 1:
            verdict.add(PaymentRule.REQUEST_PAID_TWICE, f"request {number:032x}: {times} times")


def _check_batches(evidence: PaymentEvidence, decided: Mapping[int, PaymentEvent], verdict: PaymentVerdict) -> None:
    reported = Counter((row.payee, row.amount_minor) for row in evidence.rows if row.paid)
    done = Counter(
        (one.payee, one.amount_minor) for one in decided.values() if one.kind == BULK and one.state is State.DONE
    )
    for key in {*reported, *done}:
        if reported[key] != done[key]:
            text = f"{key[1]} to account {key[0]}: told {reported[key]} times, done {done[key]}"
            verdict.add(PaymentRule.BATCH_DIFFERS, text)


def _check_balances(
    evidence: PaymentEvidence,
    seen: Sequence[PaymentEvent],
    decided: Mapping[int, PaymentEvent],
    verdict: PaymentVerdict,
) -> None:
    holds = Counter(dict(evidence.own))
    for event in seen:
        if event.state not in MOVES or event.repeated:
            continue
        one = decided.get(event.payment_id, event)
        holds[one.payer] -= one.amount_minor + one.fee_minor
        arrived = one.arrived_minor if one.kind == REMITTANCE else one.amount_minor - one.payee_fee_minor
        holds[one.payee] += arrived
        holds[one.payer if one.kind == CASH_IN else one.payee] += one.commission_minor
    for account in evidence.own:
        if holds[account] != evidence.holds.get(account, 0):
            has = evidence.holds.get(account, 0)
            verdict.add(
                PaymentRule.BALANCE_DIFFERS, f"account {account}: has {has}, its payments make {holds[account]}"
            )
