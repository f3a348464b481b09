"""Defines the word offsets that the kernels use in transfers, outcomes, account rows and the pending transfer table."""

from __future__ import annotations

from typing import Any

import numpy as np

from node.ledger.columns import AccountFlag, Column
from node.ledger.compiled import inlined
from node.ledger.records import SCORING_DECISION_MASK, SCORING_NOT_ZERO, OutcomeFlag, TransferFlag
from node.ledger.statuses import FraudDecision, Status

i64 = np.int64
I64_MAX = i64((1 << 63) - 1)

# Words of a transfer and of an outcome.
ID_LO, ID_HI, DEBIT, CREDIT, AMOUNT, PENDING_LO, PENDING_HI, REFERENCE, W_TIMEOUT_LEDGER, W_CODE_FLAGS = (
    0,
    1,
    2,
    3,
    4,
    5,
    6,
    9,
    10,
    11,
)
O_STATUS, O_DEBIT_BALANCE, O_DEBIT_AVAILABLE, O_CREDIT_BALANCE, O_CREDIT_AVAILABLE = 0, 1, 2, 3, 4
O_DEBIT_PREVIOUS, O_CREDIT_PREVIOUS, O_ORIGINAL = 5, 6, 7

# The fields of a row in the pending table, and its states. The upper 32 bits of P_LEDGER hold the day on which the
# reservation counts against its payer's limits, plus one, or 0 if it does not count. For a reversal, they hold the
# negative of the original payment's day plus one, and posting the reversal removes that usage.
P_STATE, P_REF, P_DEBIT, P_CREDIT, P_AMOUNT, P_EXPIRES_NS, P_LEDGER, P_CODE = 0, 1, 2, 3, 4, 5, 6, 7
PENDING_FIELDS = 8
ACTIVE, POSTED, VOIDED, EXPIRED, REFUSED, NOT_PENDING = 1, 2, 3, 4, 5, 6

LINKED, PENDING, POST, VOID = (
    int(f) for f in (TransferFlag.LINKED, TransferFlag.PENDING, TransferFlag.POST, TransferFlag.VOID)
)
KNOWN_FLAGS = LINKED | PENDING | POST | VOID
DUPLICATE = int(OutcomeFlag.DUPLICATE) << 16  # within the outcome's first word
HELD = int(OutcomeFlag.HELD) << 16
KEPT_IN_RETRY = 0xFFFF | HELD  # the bits of the original outcome's first word that a retry repeats
HELD_CODE = 1 << 16  # a bit in P_CODE, above the transfer's code: held by the fraud check
DECISION_MASK = SCORING_DECISION_MASK
HOLD, HOLD_UNSCORED = int(FraudDecision.HOLD), int(FraudDecision.HOLD_UNSCORED)
REFUSE, NOT_ZERO = int(FraudDecision.REFUSE), SCORING_NOT_ZERO

LEDGER, FLAGS, OVERDRAFT, LAST = (
    int(Column.LEDGER),
    int(Column.FLAGS),
    int(Column.OVERDRAFT_LIMIT),
    int(Column.LAST_REFERENCE),
)
D_POSTED, C_POSTED = int(Column.DEBITS_POSTED), int(Column.CREDITS_POSTED)
D_PENDING, C_PENDING = int(Column.DEBITS_PENDING), int(Column.CREDITS_PENDING)
NO_OVERDRAW = int(AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS)
FROZEN, CLOSED = int(AccountFlag.FROZEN), int(AccountFlag.CLOSED)

OK = int(Status.OK)
CHAIN_FAILED, CHAIN_OPEN = int(Status.LINKED_CHAIN_FAILED), int(Status.LINKED_CHAIN_LEFT_OPEN)


@inlined
def flags_of(words: Any, i: int) -> int:
    return (words[i, W_CODE_FLAGS] >> 16) & 0xFFFF


@inlined
def may_expire(words: Any, i: int) -> bool:
    return words[i, W_TIMEOUT_LEDGER] & 0xFFFFFFFF != 0


@inlined
def decision_of(words: Any, i: int, scored: int) -> int:
    """Return the leader's `FraudDecision` for a transfer, or 0 if it was not scored."""
    return (words[i, W_CODE_FLAGS] >> 32) & DECISION_MASK if scored != 0 else i64(0)


@inlined
def is_held(decision: int) -> bool:
    return decision in (HOLD, HOLD_UNSCORED)
