"""Checks payments of every kind against a simple model: the clients' answers, each node's events and the balances.

This includes stopped payments and step-up challenges.

It is pure, and depends on the platform only through the numbers of its protocol.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum, StrEnum

from cluster.chaos.checker.records import SHOWN_PER_RULE_MAX, Outcome

VOUCHER, CASH_IN, CASH_OUT = 6, 7, 8  # Values of PaymentKind.
REDEMPTION, REVERSAL, REFUND, REMITTANCE, PAY_REQUEST, BULK = 11, 12, 13, 14, 15, 16

CHALLENGED = "payment_challenged"  # Statuses of payments and stops.
MAY_BE_STOPPED = "may_still_be_stopped"
STOPPED = "ok"
TOO_LATE = "too_late_to_stop"
RIGHT = "right"  # The kind of a correct answer to a challenge.


class State(IntEnum):
    DONE = 1
    REFUSED = 2
    HELD = 3
    RELEASED = 4
    CANCELLED = 5
    EXPIRED = 6
    DECIDED = 7
    CHALLENGED = 60


ENDS = (State.RELEASED, State.CANCELLED, State.EXPIRED)
MOVES = (State.DONE, State.RELEASED)


class PaymentRule(StrEnum):
    NODES_DIFFER = "the nodes report different payments"
    LOST = "an answered payment is not in the log"
    ANSWER_DIFFERS = "the answer about a payment differs from the log"
    RETRY_DIFFERS = "a retried payment was answered differently"
    FAILED_BUT_DONE = "a payment that surely did not happen is in the log"
    PHANTOM = "nobody asked for a payment that is in the log"
    DECIDED_TWICE = "one id was decided twice"
    RECEIPT_TWICE = "two payments have the same receipt"
    REVERSED_TOO_MUCH = "more of a payment was given back than was paid"
    ENDED_TWICE = "a reservation ended twice, or ended without having been made"
    REDEEMED_WRONG = "a voucher was paid out twice, with another amount, or without its sender's money"
    REQUEST_PAID_TWICE = "a request to pay was paid twice"
    CROSSED_DIFFERS = "the amount that arrived abroad differs from the quote"
    BATCH_DIFFERS = "a row of a batch was not paid exactly as reported"
    ANSWERED_TWICE = "a challenge was answered twice, and both answers counted"
    PAID_UNANSWERED = "a payment was made though nobody answered its challenge"
    ANSWER_IGNORED = "a payment was made though its challenge was answered wrongly"
    STOP_UNDONE = "a payment that was reported as stopped was not stopped"
    STOP_LIED = "a stop was reported as too late, but the money did not arrive"
    STOPPED_BY_NOBODY = "a payment came back that its payer did not stop"
    NEVER_ENDED = "a send that could be stopped neither arrived nor came back"
    RESERVED_DIFFERS = "an account's reserved money differs from the sum of its held payments"
    BALANCE_DIFFERS = "an account's balance differs from the sum of its payments"


@dataclass(frozen=True, slots=True)
class Attempt:
    """One attempt to pay, and its answer. Amounts are in minor units, and 0 if there was no answer."""

    payment_id: int
    kind: int
    outcome: Outcome
    status: str = ""
    amount_minor: int = 0
    fee_minor: int = 0
    receipt: str = ""
    quoted_minor: int = 0  # The amount that the quote promised the receiver abroad.
    request: int = 0  # The request to pay that this payment answers.
    answer: str = ""  # The kind of answer to a challenge: right, wrong, yes or wait; "" for the payment itself.


@dataclass(frozen=True, slots=True)
class StopAttempt:
    """One attempt to stop a payment, and its answer."""

    payment_id: int
    outcome: Outcome
    status: str = ""
    by_payer: bool = True


@dataclass(frozen=True, slots=True)
class PaymentEvent:
    """One payment event from a node's feed. `repeated` means that its ID had already been decided."""

    position: int
    offset: int
    payment_id: int
    kind: int
    state: State
    status: str
    amount_minor: int
    fee_minor: int
    commission_minor: int
    payee_fee_minor: int
    arrived_minor: int  # of a remittance, in the receiver's currency
    receipt: str
    original: int
    payer: int
    payee: int
    repeated: bool = False


@dataclass(frozen=True, slots=True)
class Row:
    """One row of a batch: the payee, the amount, and whether the batch reports it as paid."""

    payee: int
    amount_minor: int
    paid: bool


@dataclass(frozen=True, slots=True)
class PaymentEvidence:
    """Everything that the payment checker needs.

    `own` has the opening balances of the accounts that only the test uses, and `holds` their closing balances.
    `reserved` has the money still reserved at the end, for selected accounts.
    """

    attempts: Sequence[Attempt]
    seen: Mapping[str, Sequence[PaymentEvent]]  # by node
    own: Mapping[int, int] = field(default_factory=dict)
    holds: Mapping[int, int] = field(default_factory=dict)
    rows: Sequence[Row] = ()
    stops: Sequence[StopAttempt] = ()
    reserved: Mapping[int, int] = field(default_factory=dict)


@dataclass(slots=True)
class PaymentVerdict:
    """The problems found. `counts` counts all by rule; `problems` lists at most SHOWN_PER_RULE_MAX of each."""

    problems: list[str] = field(default_factory=list)
    counts: Counter[PaymentRule] = field(default_factory=Counter)

    def add(self, rule: PaymentRule, text: str) -> None:
        self.counts[rule] += 1
        if self.counts[rule] <= SHOWN_PER_RULE_MAX:
            self.problems.append(f"{rule}: {text}")


def named(one: PaymentEvent) -> str:
    return f"payment {one.payment_id:032x} of kind {one.kind} at position {one.position}"


def _ended(end: State | None) -> str:
    return end.name.lower() if end is not None else "it has not ended"


def _pays(one: PaymentEvent) -> bool:
    return one.state is State.DONE or one.status == MAY_BE_STOPPED


def check_payments(evidence: PaymentEvidence) -> PaymentVerdict:
    """Check all payments and return the problems found. Raises ValueError if there are no events from any node."""
    if not evidence.seen:
        raise ValueError("seen: at least one node's events are needed")
    checker = _Checker(evidence)
    checker.check_all()
    return checker.verdict


class _Checker:
    """Checks the first node's events, indexed by payment ID, against the rest of the evidence.

    A payment reported as stopped moved no money, a stop reported as too late changed nothing, and every unstopped
    payment arrived. A challenge that was unanswered or answered wrongly paid nothing, and one answered correctly paid
    once.
    """

    def __init__(self, evidence: PaymentEvidence) -> None:
        self.evidence, self.verdict = evidence, PaymentVerdict()
        self.seen = evidence.seen[min(evidence.seen)]
        self.challenged: dict[int, PaymentEvent] = {}
        self.decided: dict[int, PaymentEvent] = {}
        self.ends: dict[int, State] = {}

    def check_all(self) -> None:
        for node, events in self.evidence.seen.items():
            if list(events) != list(self.seen):
                text = f"{min(self.evidence.seen)} has {len(self.seen)} events, {node} has {len(events)}"
                self.verdict.add(PaymentRule.NODES_DIFFER, text)
        self._index_decisions()
        self.check_attempts()
        self._index_ends()
        self.check_stops()
        self.check_reserved()
        self.check_challenges()
        self.check_reversals()
        self.check_vouchers()
        self.check_requests()
        self.check_batches()
        self.check_balances()

    def check_stops(self) -> None:
        stops: dict[int, list[StopAttempt]] = defaultdict(list)
        for stop in self.evidence.stops:
            stops[stop.payment_id].append(stop)
        for number, attempts in stops.items():
            statuses = {stop.status for stop in attempts if stop.outcome is Outcome.ACKNOWLEDGED}
            end = self.ends.get(number)
            if STOPPED in statuses and end is not State.CANCELLED:
                self.verdict.add(PaymentRule.STOP_UNDONE, f"payment {number:032x}: {_ended(end)}")
            if TOO_LATE in statuses and end is not State.RELEASED:
                self.verdict.add(PaymentRule.STOP_LIED, f"payment {number:032x}: {_ended(end)}")
        for number, one in self.decided.items():
            if one.status != MAY_BE_STOPPED or one.payer not in self.evidence.own:
                continue
            may_have = any(stop.by_payer and stop.outcome is not Outcome.NOT_APPLIED for stop in stops[number])
            if self.ends.get(number) is State.CANCELLED and not may_have:
                self.verdict.add(PaymentRule.STOPPED_BY_NOBODY, named(one))
            if number not in self.ends:
                self.verdict.add(PaymentRule.NEVER_ENDED, named(one))

    def check_reserved(self) -> None:
        """Check that each account's reserved money equals its open held payments, so stopped payments left nothing
        behind.
        """
        reserved: Counter[int] = Counter()
        for one in self.decided.values():
            if one.state is State.HELD and one.payment_id not in self.ends:
                reserved[one.payer] += one.amount_minor + one.fee_minor
        for account, minor in self.evidence.reserved.items():
            if reserved[account] != minor:
                text = f"account {account}: has {minor} reserved, its payments {reserved[account]}"
                self.verdict.add(PaymentRule.RESERVED_DIFFERS, text)

    def check_challenges(self) -> None:
        given: dict[int, set[str]] = defaultdict(set)
        for attempt in self.evidence.attempts:
            if attempt.answer and attempt.outcome is not Outcome.NOT_APPLIED:
                given[attempt.payment_id].add(attempt.answer)
        for number, question in self.challenged.items():
            followed = self.decided.get(number)
            if followed is None or question.payer not in self.evidence.own:
                continue  # The balance check catches money that moved without a decision.
            if not given[number]:
                self.verdict.add(PaymentRule.PAID_UNANSWERED, named(followed))
            elif RIGHT not in given[number] and _pays(followed):
                self.verdict.add(
                    PaymentRule.ANSWER_IGNORED, f"{named(followed)}, answered {', '.join(sorted(given[number]))}"
                )

    def _index_decisions(self) -> None:
        """Record the challenge and the first decision of each payment, by ID, and report duplicates."""
        receipts: dict[str, int] = {}
        for one in self.seen:
            if one.repeated or one.state in ENDS:
                continue
            before = self.challenged if one.state is State.CHALLENGED else self.decided
            if one.payment_id in before or (before is self.challenged and one.payment_id in self.decided):
                is_answer = before is self.decided and one.payment_id in self.challenged
                self.verdict.add(PaymentRule.ANSWERED_TWICE if is_answer else PaymentRule.DECIDED_TWICE, named(one))
                continue
            before[one.payment_id] = one
            if one.receipt and receipts.setdefault(one.receipt, one.payment_id) != one.payment_id:
                self.verdict.add(PaymentRule.RECEIPT_TWICE, f"{one.receipt} of {named(one)}")

    def check_attempts(self) -> None:
        by_id: dict[int, list[Attempt]] = defaultdict(list)
        for attempt in self.evidence.attempts:
            by_id[attempt.payment_id].append(attempt)
        for number, attempts in by_id.items():
            questions = [one for one in attempts if one.status == CHALLENGED]
            answers = [one for one in attempts if one.outcome is Outcome.ACKNOWLEDGED and one.status != CHALLENGED]
            self._check_same(number, questions, self.challenged.get(number))
            self._check_same(number, answers, self.decided.get(number))
            stored = self.decided.get(number) or self.challenged.get(number)
            if stored is not None and all(one.outcome is Outcome.NOT_APPLIED for one in attempts):
                self.verdict.add(PaymentRule.FAILED_BUT_DONE, named(stored))
        for stored in (*self.challenged.values(), *self.decided.values()):
            if stored.payment_id not in by_id and stored.kind != BULK and stored.payer in self.evidence.own:
                self.verdict.add(PaymentRule.PHANTOM, named(stored))

    def _check_same(self, number: int, attempts: Sequence[Attempt], stored: PaymentEvent | None) -> None:
        """Check that all answers about one challenge or payment agree with each other and with the log."""
        if any(_answer(one) != _answer(attempts[0]) for one in attempts):
            self.verdict.add(
                PaymentRule.RETRY_DIFFERS, f"payment {number:032x}: {sorted({one.status for one in attempts})}"
            )
        if stored is None and any(one.receipt or one.status == CHALLENGED for one in attempts):
            self.verdict.add(
                PaymentRule.LOST, f"payment {number:032x}, told {attempts[0].status} {attempts[0].receipt}"
            )
        if stored is not None and attempts:
            self._check_answer(attempts[0], stored)

    def _check_answer(self, attempt: Attempt, stored: PaymentEvent) -> None:
        has = (stored.status, stored.amount_minor, stored.fee_minor, stored.receipt)
        if _answer(attempt) != has or attempt.kind != stored.kind:
            self.verdict.add(PaymentRule.ANSWER_DIFFERS, f"{named(stored)}: told {_answer(attempt)}, has {has}")
        if attempt.kind == REMITTANCE and stored.state is State.DONE and attempt.quoted_minor != stored.arrived_minor:
            text = f"{named(stored)}: quoted {attempt.quoted_minor}, arrived {stored.arrived_minor}"
            self.verdict.add(PaymentRule.CROSSED_DIFFERS, text)

    def _index_ends(self) -> None:
        """Record how each held payment ended, and report any that ended twice or was never held."""
        for one in self.seen:
            if one.state not in ENDS:
                continue
            first = self.decided.get(one.payment_id)
            place = (one.position, one.offset)
            was_held = first is not None and first.state is State.HELD and (first.position, first.offset) < place
            if one.payment_id in self.ends or not was_held:
                self.verdict.add(PaymentRule.ENDED_TWICE, f"{named(one)}: {one.state.name.lower()}")
            self.ends.setdefault(one.payment_id, one.state)

    def _unreturned(self, *kinds: int) -> Iterator[PaymentEvent]:
        """Yield the payments of these kinds that have moved or still reserve money."""
        for one in self.decided.values():
            is_returned = self.ends.get(one.payment_id) in (State.CANCELLED, State.EXPIRED)
            if one.kind in kinds and one.state in (State.DONE, State.HELD) and not is_returned:
                yield one

    def check_reversals(self) -> None:
        taken: Counter[int] = Counter()
        for one in self._unreturned(REVERSAL, REFUND):
            taken[one.original] += one.amount_minor
        for number, minor in taken.items():
            original = self.decided.get(number)
            if original is None or minor > original.amount_minor:
                most = original.amount_minor if original is not None else 0
                self.verdict.add(PaymentRule.REVERSED_TOO_MUCH, f"{minor} of payment {number:032x}, which was {most}")

    def check_vouchers(self) -> None:
        """Check that a voucher's sender is debited if and only if the voucher is redeemed once, in full."""
        moved = {one.payment_id for one in self.seen if one.state in MOVES and not one.repeated}
        paid: dict[int, list[PaymentEvent]] = defaultdict(list)
        for one in self.decided.values():
            if one.kind == REDEMPTION and one.state is State.DONE:
                paid[one.original].append(one)
        vouchers = {number: one for number, one in self.decided.items() if one.kind == VOUCHER}
        for number in {*paid, *(number for number in vouchers if number in moved)}:
            voucher, payouts = vouchers.get(number), paid[number]
            whole = voucher is not None and [one.amount_minor for one in payouts] == [voucher.amount_minor]
            if not whole or number not in moved:
                self.verdict.add(PaymentRule.REDEEMED_WRONG, f"voucher {number:032x}: {len(payouts)} times")

    def check_requests(self) -> None:
        request_of = {one.payment_id: one.request for one in self.evidence.attempts if one.request}
        paid = Counter(one.original or request_of.get(one.payment_id, 0) for one in self._unreturned(PAY_REQUEST))
        for number, times in paid.items():
            if number and times > 1:
                self.verdict.add(PaymentRule.REQUEST_PAID_TWICE, f"request {number:032x}: {times} times")

    def check_batches(self) -> None:
        reported = Counter((row.payee, row.amount_minor) for row in self.evidence.rows if row.paid)
        done = Counter(
            (one.payee, one.amount_minor)
            for one in self.decided.values()
            if one.kind == BULK and one.state is State.DONE
        )
        for key in {*reported, *done}:
            if reported[key] != done[key]:
                text = f"{key[1]} to account {key[0]}: told {reported[key]} times, done {done[key]}"
                self.verdict.add(PaymentRule.BATCH_DIFFERS, text)

    def check_balances(self) -> None:
        holds = Counter(dict(self.evidence.own))
        for event in self.seen:
            if event.state not in MOVES or event.repeated:
                continue
            one = self.decided.get(event.payment_id, event)
            holds[one.payer] -= one.amount_minor + one.fee_minor
            arrived = one.arrived_minor if one.kind == REMITTANCE else one.amount_minor - one.payee_fee_minor
            holds[one.payee] += arrived
            holds[one.payer if one.kind == CASH_IN else one.payee] += one.commission_minor
        for account in self.evidence.own:
            if holds[account] != (has := self.evidence.holds.get(account, 0)):
                text = f"account {account}: has {has}, its payments make {holds[account]}"
                self.verdict.add(PaymentRule.BALANCE_DIFFERS, text)


def _answer(one: Attempt) -> tuple[str, int, int, str]:
    return one.status, one.amount_minor, one.fee_minor, one.receipt
