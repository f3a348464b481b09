"""Provides the kernel's hash tables of 128-bit IDs, and handles transfer IDs that were seen before.

The tables use open addressing with linear probing and a power-of-two capacity, and entries are never deleted. The
caller keeps them at most half full, so that every probe ends.

A retry receives the original outcome, and any other reuse of an ID is refused.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt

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
from node.ledger.prefetch import FETCHED_AHEAD, prefetch_item
from node.ledger.records import OFFSET_BITS
from node.ledger.statuses import Status

Int64s = npt.NDArray[np.int64]

ID_TABLE_MIN = 1 << 12
PENDING_TABLE_MIN = 1 << 8

ID_ZERO, ID_ONES = int(Status.ID_MUST_NOT_BE_ZERO), int(Status.ID_MUST_NOT_BE_ALL_ONES)
ID_USED, ID_OUTSIDE = int(Status.ID_USED_FOR_ANOTHER_TRANSFER), int(Status.ID_USED_OUTSIDE_THIS_CHAIN)


@inlined
def _mixed(lo: int, hi: int) -> int:
    x = np.uint64(lo) ^ (np.uint64(hi) * np.uint64(0x9E3779B97F4A7C15))
    x = (x ^ (x >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
    x = (x ^ (x >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
    return x ^ (x >> np.uint64(31))


@inlined
def slot_of(lo: int, hi: int, mask: int) -> int:
    return np.int64(_mixed(lo, hi) & np.uint64(0x7FFFFFFFFFFFFFFF)) & mask


@inlined
def _is_above(lo: int, hi: int, top: Any) -> bool:
    """Return whether an ID is greater than all earlier ones. Time-ordered IDs usually are, and then need no search."""
    if hi != top[1]:
        return np.uint64(hi) > np.uint64(top[1])
    return np.uint64(lo) > np.uint64(top[0])


@njit
def find_id(slots: Any, ids: Any, refs: Any, top: Any, lo: int, hi: int) -> int:
    """Return the reference stored for an ID, or 0 if the ID is not in the table."""
    if _is_above(lo, hi, top):
        return np.int64(0)
    mask = slots.shape[0] - 1
    x = _mixed(lo, hi)
    mark, at = np.int64(x >> np.uint64(33)), np.int64(x & np.uint64(0x7FFFFFFF)) & mask
    while slots[at] != 0:
        if slots[at] >> 32 == mark:
            row = (slots[at] & 0xFFFFFFFF) - 1
            if ids[row, 0] == lo and ids[row, 1] == hi:
                return refs[row]
        at = (at + 1) & mask
    return np.int64(0)


@njit
def find_ids(slots: Any, ids: Any, refs: Any, top: Any, words: Any, out: Any) -> int:
    """Fill each zero `out[i]` with the reference of transfer i's ID. Return how many were not found."""
    missing = 0
    for i in range(words.shape[0]):
        if out[i] == 0:
            out[i] = find_id(slots, ids, refs, top, words[i, 0], words[i, 1])
            if out[i] == 0:
                missing += 1
    return missing


@njit
def note_ids(slots: Any, ids: Any, refs: Any, top: Any, count: int, words: Any, position: int, known: Any) -> int:
    """Record the new IDs of a batch, and return the table's new count.

    On entry, `known[i]` is 0 unless the ID is in earlier history. For an ID already in this table, it receives the
    reference of the first use. The invalid IDs zero and all ones are skipped.
    """
    mask = slots.shape[0] - 1
    for i in range(words.shape[0]):
        ahead = i + FETCHED_AHEAD
        if ahead < words.shape[0]:
            prefetch_item(slots, np.int64(_mixed(words[ahead, 0], words[ahead, 1]) & np.uint64(0x7FFFFFFF)) & mask)
        lo, hi = words[i, 0], words[i, 1]
        if known[i] != 0 or (lo == 0 and hi == 0) or (lo == -1 and hi == -1):
            continue
        known[i] = find_id(slots, ids, refs, top, lo, hi)
        if known[i] != 0:
            continue
        x = _mixed(lo, hi)
        mark, at = np.int64(x >> np.uint64(33)), np.int64(x & np.uint64(0x7FFFFFFF)) & mask
        while slots[at] != 0:
            at = (at + 1) & mask
        ids[count, 0], ids[count, 1], refs[count] = lo, hi, (position << OFFSET_BITS) | i
        count += 1
        slots[at] = (mark << 32) | count
        if _is_above(lo, hi, top):
            top[0], top[1] = lo, hi
    return count


@njit
def _fill_slots(slots: Any, ids: Any, count: int) -> None:
    mask = slots.shape[0] - 1
    for row in range(count):
        x = _mixed(ids[row, 0], ids[row, 1])
        mark, at = np.int64(x >> np.uint64(33)), np.int64(x & np.uint64(0x7FFFFFFF)) & mask
        while slots[at] != 0:
            at = (at + 1) & mask
        slots[at] = (mark << 32) | (row + 1)


@njit
def find_pending(keys: Any, rows: Any, lo: int, hi: int) -> int:
    """Return the row of a pending transfer's ID, or -1. A row's field 0 is its state, which is 0 in a free row."""
    mask = keys.shape[0] - 1
    at = slot_of(lo, hi, mask)
    while rows[at, 0] != 0:
        if keys[at, 0] == lo and keys[at, 1] == hi:
            return at
        at = (at + 1) & mask
    return np.int64(-1)


@njit
def insert_pending(keys: Any, rows: Any, lo: int, hi: int) -> int:
    """Claim and return a free row for an ID that is not in the table. The caller must set the row's state."""
    mask = keys.shape[0] - 1
    at = slot_of(lo, hi, mask)
    while rows[at, 0] != 0:
        at = (at + 1) & mask
    keys[at, 0] = lo
    keys[at, 1] = hi
    return at


class IdTable:
    """The transfer IDs since the last checkpoint, with the reference of each one's first use, in arrival order.

    A slot holds 31 bits of the ID's hash and its row number plus one, so that a probe for an absent ID reads only one
    word.
    """

    def __init__(self, capacity: int = ID_TABLE_MIN) -> None:
        self.slots = np.zeros(capacity, dtype=np.int64)
        self.ids = np.zeros((capacity // 2, 2), dtype=np.int64)
        self.refs = np.zeros(capacity // 2, dtype=np.int64)
        self.top = np.zeros(2, dtype=np.int64)  # the greatest ID so far, as low and high word
        self.count = 0

    def successor(self) -> IdTable:
        """Return an empty table that is large enough for as many IDs as this one holds."""
        capacity = ID_TABLE_MIN
        while capacity < 2 * self.count:
            capacity *= 2
        return IdTable(capacity)

    def reserve(self, more: int) -> None:
        """Make room for `more` ids."""
        capacity = len(self.slots)
        if (self.count + more) * 2 <= capacity:
            return
        while (self.count + more) * 2 > capacity:
            capacity *= 2
        ids, refs = np.zeros((capacity // 2, 2), dtype=np.int64), np.zeros(capacity // 2, dtype=np.int64)
        ids[: self.count], refs[: self.count] = self.ids[: self.count], self.refs[: self.count]
        slots = np.zeros(capacity, dtype=np.int64)
        _fill_slots(slots, ids, self.count)
        self.slots, self.ids, self.refs = slots, ids, refs

    def note(self, words: Int64s, position: int, known: Int64s) -> Int64s:
        """Record the new IDs of a batch (see `note_ids`), and return their offsets in the batch."""
        self.reserve(len(words))
        before = self.count
        self.count = int(note_ids(self.slots, self.ids, self.refs, self.top, before, words, position, known))
        return self.refs[before : self.count] & 0xFFFF

    def find_ids(self, words: Int64s, out: Int64s) -> int:
        return int(find_ids(self.slots, self.ids, self.refs, self.top, words, out))

    def recorded(self) -> tuple[Int64s, Int64s]:
        """Return the recorded IDs and their references, in arrival order."""
        return self.ids[: self.count], self.refs[: self.count]

    def find(self, lo: int, hi: int) -> int:
        return int(find_id(self.slots, self.ids, self.refs, self.top, np.int64(_signed(lo)), np.int64(_signed(hi))))


def _signed(word: int) -> int:
    return word - (1 << 64) if word >> 63 else word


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
