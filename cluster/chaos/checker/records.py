"""Defines the checker's input (operations, reads and each node's log, as arrays) and the rules that it can break.

Each rule is one guarantee to account holders.

Client times are nanoseconds of one process's monotonic clock. They are never compared with the nodes' `timestamp_ns`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum, StrEnum
from typing import Any

import numpy as np
import numpy.typing as npt

Records = npt.NDArray[Any]  # a structured array of one of the dtypes below
OFFSET_BITS = 16  # A place in the order has the log position above these bits, and the offset in the batch in them.
OFFSET_LAST = (1 << OFFSET_BITS) - 1
NEVER_NS = (1 << 63) - 1  # The completion time of an unanswered operation.

_TRANSFER: list[tuple[str, str]] = [
    ("id_hi", "<u8"),
    ("id_lo", "<u8"),
    ("debit_account", "<u8"),
    ("credit_account", "<u8"),
    ("amount_minor", "<i8"),
    ("pending_id_hi", "<u8"),
    ("pending_id_lo", "<u8"),
    ("flags", "<u2"),
    ("timeout_s", "<u4"),
]
_RESULT: list[tuple[str, str]] = [
    ("status", "<u2"),
    ("position", "<u8"),
    ("offset", "<u4"),
    ("timestamp_ns", "<i8"),
    ("debit_balance_minor", "<i8"),
    ("debit_available_minor", "<i8"),
    ("credit_balance_minor", "<i8"),
    ("credit_available_minor", "<i8"),
]
CONTENT = tuple(name for name, _ in _TRANSFER[2:])
RESULT = tuple(name for name, _ in _RESULT)
BALANCES = RESULT[4:]

# One attempt to make one transfer; a retry is another row with the same ID. The result is zero if there was no answer.
# `term` is that of the answering leader. `repeated` marks the replay of an earlier result.
OPERATION = np.dtype(
    [
        *_TRANSFER,
        *_RESULT,
        ("term", "<u8"),
        ("repeated", "u1"),
        ("outcome", "u1"),
        ("invoked_ns", "<i8"),
        ("completed_ns", "<i8"),
    ]
)

# One transfer in a node's log. The flags and time-out are the client's. `decision` is the leader's FraudDecision, which
# may hold or refuse the transfer; 0 means not scored. `group` numbers the atomic groups of an entry; 0 means none.
LOGGED = np.dtype([*_TRANSFER, *_RESULT, ("decision", "u1"), ("group", "<u4")])

# A pending transfer that timed out: the position and time of the expiry, and the place of the transfer.
EXPIRED = np.dtype(
    [("position", "<u8"), ("timestamp_ns", "<i8"), ("pending_position", "<u8"), ("pending_offset", "<u4")]
)

# One answered linearizable read of an account. `version` is the position of its newest transfer.
READ = np.dtype(
    [
        ("account", "<u8"),
        ("as_of_position", "<u8"),
        ("balance_minor", "<i8"),
        ("available_minor", "<i8"),
        ("version", "<u8"),
        ("term", "<u8"),
        ("invoked_ns", "<i8"),
        ("completed_ns", "<i8"),
    ]
)


class Outcome(IntEnum):
    ACKNOWLEDGED = 0
    NOT_APPLIED = 1  # The error said that it was definitely not applied.
    UNKNOWN = 2


@dataclass(slots=True)
class Evidence:
    """Everything that the checker needs for one history."""

    operations: Records  # OPERATION
    reads: Records  # READ
    logs: Mapping[str, Records]  # By node: LOGGED, from the first position.
    repeats: Mapping[str, Records] = field(default_factory=dict)  # By node: LOGGED, the repeats of earlier IDs.
    expired: Mapping[str, Records] = field(default_factory=dict)  # By node: EXPIRED, in order.
    opening_minor: Mapping[int, int] = field(default_factory=dict)  # Balances before the first operation.
    final_balances_minor: Mapping[int, int] = field(default_factory=dict)  # Balances read at the end.
    aside_minor: int = 0  # The total balance of the preloaded accounts, whose transfers are omitted from the logs.
    guarded: frozenset[int] = frozenset()  # accounts whose debits must not exceed their credits
    own_accounts: frozenset[int] = frozenset()  # Accounts that only the clients use; empty means all.


def order_of(records: Records) -> npt.NDArray[np.int64]:
    """Return each record's place in the ledger's total order: its position, then its offset in the batch."""
    order: npt.NDArray[np.int64] = records["position"].astype(np.int64) << OFFSET_BITS | records["offset"].astype(
        np.int64
    )
    return order


def order_at(position: int, offset: int = 0) -> int:
    return position << OFFSET_BITS | offset


def position_of(order: int) -> int:
    return order >> OFFSET_BITS


def id_at(records: Records, row: int) -> int:
    return int(records["id_hi"][row]) << 64 | int(records["id_lo"][row])


SHOWN_PER_RULE_MAX = 20


class Rule(StrEnum):
    LOGS_DIFFER = "the nodes do not have the same log"
    APPLIED_TWICE = "one id is in the log twice"
    PLACE_TAKEN_TWICE = "two transfers have the same place in the log"
    LOST = "an acknowledged transfer is not in the log"
    ANSWER_DIFFERS = "the answer differs from the log"
    RETRY_DIFFERS = "a retry was answered differently from the first answer"
    CONTENT_DIFFERS = "the log has other accounts, amount or flags than were sent"
    FAILED_BUT_APPLIED = "a transfer that surely did not happen is in the log"
    PHANTOM = "nobody sent a transfer that is in the log"
    TIME_WENT_BACK = "the log's timestamps went backwards"
    REAL_TIME_ORDER = "the log puts a transfer after one that began after it was answered"
    STALE_READ = "a read does not cover what was acknowledged before it began"
    READ_DIFFERS = "a read shows a balance or a version that the account never had at that time"
    TIME_OUT_WRONG = "a reservation timed out too early, too late, twice or not at all"
    TERM_WENT_BACK = "an answer comes from a leader that had been replaced before it was asked"
    TWO_LEADERS = "a log position was answered under an older term than an earlier or equal position"
    STATUS_WRONG = "the ledger's decision breaks its own rules"
    BALANCE_WRONG = "the balances after a transfer are wrong"
    BELOW_ZERO = "an account was overdrawn although it may not be"
    NOT_CONSERVED = "money was created or destroyed"
    FINAL_BALANCE_WRONG = "a final balance differs from the sum of the account's transfers"


@dataclass(frozen=True, slots=True)
class Problem:
    rule: Rule
    text: str

    def __str__(self) -> str:
        return f"{self.rule}: {self.text}"


@dataclass(slots=True)
class Verdict:
    """The problems found. `counts` counts all by rule; `problems` lists at most SHOWN_PER_RULE_MAX of each."""

    problems: list[Problem] = field(default_factory=list)
    counts: Counter[Rule] = field(default_factory=Counter)
    operations: int = 0
    reads: int = 0
    logged: int = 0
    resolved_applied: int = 0  # unanswered, and found in the log
    resolved_absent: int = 0  # unanswered, and not there

    @property
    def ok(self) -> bool:
        return not self.counts

    def add(self, rule: Rule, text: str) -> None:
        self.counts[rule] += 1
        if self.counts[rule] <= SHOWN_PER_RULE_MAX:
            self.problems.append(Problem(rule, text))
