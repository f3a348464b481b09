"""Defines the payment checker's input and output: clients' attempts, each node's events, balances and problems."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum, StrEnum

from cluster.chaos.checker.records import Outcome

VOUCHER, CASH_IN, CASH_OUT, REDEMPTION, REVERSAL, REFUND, REMITTANCE, PAY_REQUEST, BULK = (
    6,
    7,
    8,
    11,
    12,
    13,
    14,
    15,
    16,
)
SHOWN_PER_RULE_MAX = 20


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
CHALLENGED = "payment_challenged"  # Statuses of payments and stops.
MAY_BE_STOPPED = "may_still_be_stopped"
STOPPED = "ok"
TOO_LATE = "too_late_to_stop"
RIGHT = "right"  # The kind of a correct answer to a challenge.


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
