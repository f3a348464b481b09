"""Handles transfer IDs that were seen before. A retry receives the original outcome, and any other reuse is refused."""

from __future__ import annotations

from typing import Any

from node.ledger.compiled import inlined, njit
from node.ledger.layout import (
    CHAIN_FAILED,
    DECISION_MASK,
    DUPLICATE,
    ID_HI,
    ID_LO,
    KEPT_IN_RETRY,
    NOT_ZERO,
    O_CREDIT_AVAILABLE,
    O_DEBIT_BALANCE,
    O_ORIGINAL,
    O_STATUS,
    OK,
    PENDING,
    W_CODE_FLAGS,
    W_TIMEOUT_LEDGER,
    is_held,
)
from node.ledger.records import OFFSET_BITS
from node.ledger.statuses import Status

ID_ZERO, ID_ONES = int(Status.ID_MUST_NOT_BE_ZERO), int(Status.ID_MUST_NOT_BE_ALL_ONES)
ID_USED, ID_OUTSIDE = int(Status.ID_USED_FOR_ANOTHER_TRANSFER), int(Status.ID_USED_OUTSIDE_THIS_CHAIN)


@inlined
def _as_sent(words: Any, i: int, scored: int) -> tuple[int, int]:
    """Return a transfer's time-out word and its code-and-flags word as the client sent them, before any scoring."""
    timed, packed = words[i, W_TIMEOUT_LEDGER], words[i, W_CODE_FLAGS]
    if scored != 0:
        decision = (packed >> 32) & DECISION_MASK
        packed &= 0xFFFFFFFF
        if decision == NOT_ZERO:
            packed |= -0x100000000
        if is_held(decision):
            packed &= ~(PENDING << 16)
            timed &= -0x100000000
    return timed, packed


@njit
def is_same(words: Any, i: int, scored: int, others: Any, j: int, others_scored: int) -> bool:
    """Return whether two transfers are identical as their clients sent them, ignoring what the leader added."""
    for at in range(16):
        if at != W_TIMEOUT_LEDGER and at != W_CODE_FLAGS and words[i, at] != others[j, at]:
            return False
    return _as_sent(words, i, scored) == _as_sent(others, j, others_scored)


@inlined
def check_ids(
    words: Any, scored: int, outcomes: Any, start: int, end: int, position: int,
    known_refs: Any, known_same: Any, seen: Any,
) -> int:  # fmt: skip
    """Check a linked chain for retries and reused IDs.

    Return 1 if the chain is new and must be applied, and 0 if its outcomes have been decided here. `seen[i]` receives
    the reference of the ID's first use.
    """
    found = 0
    failed = False
    for i in range(start, end):
        outcomes[i, O_STATUS] = OK
        lo, hi = words[i, ID_LO], words[i, ID_HI]
        seen[i] = 0
        if lo == 0 and hi == 0:
            outcomes[i, O_STATUS] = ID_ZERO
            failed = True
            continue
        if lo == -1 and hi == -1:
            outcomes[i, O_STATUS] = ID_ONES
            failed = True
            continue
        ref, same = known_refs[i], known_same[i] != 0
        if ref == 0:
            continue
        if ref >> OFFSET_BITS == position:
            same = is_same(words, i, scored, words, ref & 0xFFFF, scored)
        seen[i] = ref
        found += 1
        if not same:
            outcomes[i, O_STATUS] = ID_USED
            failed = True
    if found == 0 and not failed:
        return 1
    retried = found == end - start and not failed
    for i in range(start, end):
        if seen[i] != seen[start] + (i - start) or (seen[i] >> OFFSET_BITS == position and (seen[i] & 0xFFFF) >= start):
            retried = False
    if retried:
        for i in range(start, end):
            outcomes[i, O_STATUS] = DUPLICATE
            outcomes[i, O_ORIGINAL] = seen[i]
        return 0
    for i in range(start, end):
        if outcomes[i, O_STATUS] == OK:
            outcomes[i, O_STATUS] = ID_OUTSIDE if seen[i] != 0 else CHAIN_FAILED
    return 0


@njit
def copy_first_outcomes(outcomes: Any, start: int, end: int, position: int) -> None:
    """Copy the original outcomes to retries whose originals are in the same batch. The caller fills in the others."""
    for i in range(start, end):
        ref = outcomes[i, O_ORIGINAL]
        if ref >> OFFSET_BITS == position:
            j = ref & 0xFFFF
            outcomes[i, O_STATUS] = (outcomes[j, O_STATUS] & KEPT_IN_RETRY) | DUPLICATE
            for at in range(O_DEBIT_BALANCE, O_CREDIT_AVAILABLE + 1):
                outcomes[i, at] = outcomes[j, at]
