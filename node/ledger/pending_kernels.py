"""Provides the compiled kernels of pending.py, which maintain the indexes of the active pending transfers.

Each transfer keeps one slot until it ends. Slot 0 means "none", and writes to its links are ignored. A transfer is in
four doubly linked lists, and in a binary heap if it has a time-out. The ID index uses linear hashing: each new slot
splits one bucket, so the index is never rebuilt.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from node.ledger.compiled import njit
from node.ledger.layout import (
    ACTIVE,
    HELD_CODE,
    P_CODE,
    P_DEBIT,
    P_EXPIRES_NS,
    P_REF,
    P_STATE,
    PENDING_FIELDS,
    PENDING_HI,
    PENDING_LO,
    POST,
    VOID,
    flags_of,
)
from node.ledger.state_digest import digest_row
from node.ledger.tables import find_pending, insert_pending, slot_of

ID_WORDS = 2  # a record is the transfer's ID followed by its row, as in the stored form
RECORD_WORDS = ID_WORDS + PENDING_FIELDS
R_REF, R_EXPIRES_NS = ID_WORDS + P_REF, ID_WORDS + P_EXPIRES_NS
# The columns of `links`. A list has two: the next slot and the previous one. The last two columns are indexed by heap
# position (from 1) and by bucket instead of by slot. With plain integers, numba would compile a callee for each value.
BY_ID, BY_AGE, BY_PAYER, BY_CODE, HEAP_POSITION, HEAP, BUCKET = np.array([0, 2, 4, 6, 8, 9, 10])
LINK_FIELDS = 11
# `heads` has the newest slot of all, then of each code without and with a time-out, then of each payer.
AGE_HEAD, CODE_HEADS = 0, 1
PAYER_HEADS = CODE_HEADS + 2 * (HELD_CODE + 1)
LAST_SLOT, FREE_SLOT, BUCKET_MASK, HEAP_LENGTH, NEXT_EXPIRY_NS, DIGESTS_SUM, TOTAL_FIELDS = range(7)  # of `totals`


@njit
def _link(links: Any, by: int, slot: int, first: int) -> int:
    """Put a slot before a list's first slot, and return the new first slot."""
    links[slot, by], links[slot, by + 1], links[first, by + 1] = first, 0, slot
    return slot


@njit
def _unlink(links: Any, by: int, slot: int, first: int) -> int:
    """Remove a slot from a list, and return the list's first slot."""
    following, previous = links[slot, by], links[slot, by + 1]
    links[previous, by], links[following, by + 1] = following, previous
    return first if previous else following


@njit
def _lists_of(heads: Any, row: Any) -> Any:
    """Return the column and the head of a row's lists. The heads are in range even if a stored row is wrong."""
    code_head = CODE_HEADS + 2 * min(max(row[P_CODE], 0), HELD_CODE) + (row[P_EXPIRES_NS] != 0)
    payer_head = PAYER_HEADS + row[P_DEBIT] % (heads.shape[0] - PAYER_HEADS)
    return (BY_AGE, np.int64(AGE_HEAD)), (BY_CODE, code_head), (BY_PAYER, payer_head)


@njit
def _bucket_of(totals: Any, lo: int, hi: int) -> int:
    bucket = slot_of(lo, hi, totals[BUCKET_MASK])
    return bucket if bucket <= totals[LAST_SLOT] else bucket & (totals[BUCKET_MASK] >> 1)


@njit
def _find(records: Any, links: Any, totals: Any, lo: int, hi: int) -> int:
    slot = links[_bucket_of(totals, lo, hi), BUCKET]
    while slot and (records[slot, 0] != lo or records[slot, 1] != hi):
        slot = links[slot, BY_ID]
    return np.int64(slot)


@njit
def _index_id(records: Any, links: Any, totals: Any, slot: int) -> None:
    bucket = _bucket_of(totals, records[slot, 0], records[slot, 1])
    links[bucket, BUCKET] = _link(links, BY_ID, slot, links[bucket, BUCKET])


@njit
def _take_slot(records: Any, links: Any, totals: Any) -> int:
    """Return a free slot, or else add a slot and its bucket."""
    slot = totals[FREE_SLOT]
    if slot:
        totals[FREE_SLOT] = links[slot, BY_ID]
        return slot
    slot = totals[LAST_SLOT] = totals[LAST_SLOT] + 1
    totals[BUCKET_MASK] |= slot
    split = slot & (totals[BUCKET_MASK] >> 1)
    following, links[split, BUCKET] = links[split, BUCKET], 0
    while following:
        moved, following = np.int64(following), links[following, BY_ID]
        _index_id(records, links, totals, moved)
    return slot


@njit
def _expiry_order(records: Any, slot: int) -> tuple[int, int]:
    return records[slot, R_EXPIRES_NS], records[slot, R_REF]


@njit
def _sift(records: Any, links: Any, totals: Any, slot: int, gap: int) -> None:
    """Fill a gap in the heap with this slot, moving the gap up or down until the order is right."""
    order, heap, length = _expiry_order(records, slot), links[:, HEAP], totals[HEAP_LENGTH]
    while gap <= length:  # Removing the last item leaves no gap.
        other = 2 * gap
        if other < length and _expiry_order(records, heap[other + 1]) < _expiry_order(records, heap[other]):
            other += 1
        if gap > 1 and order < _expiry_order(records, heap[gap // 2]):
            other = gap // 2
        elif other > length or order <= _expiry_order(records, heap[other]):
            heap[gap], links[slot, HEAP_POSITION] = slot, gap
            break
        heap[gap], links[heap[other], HEAP_POSITION] = heap[other], gap
        gap = other
    totals[NEXT_EXPIRY_NS] = records[heap[1], R_EXPIRES_NS] if length else 0


@njit
def add(records: Any, links: Any, heads: Any, totals: Any, lo: int, hi: int, fields: Any) -> None:
    slot = _take_slot(records, links, totals)
    records[slot, 0], records[slot, 1], row = lo, hi, records[slot, ID_WORDS:]
    for field in range(PENDING_FIELDS):
        row[field] = fields[field]
    row[P_STATE] = ACTIVE  # A later transfer of the same batch may have ended it already.
    totals[DIGESTS_SUM] += digest_row(row, np.int64(0))
    _index_id(records, links, totals, slot)
    for by, head in _lists_of(heads, row):
        heads[head] = _link(links, by, slot, heads[head])
    if row[P_EXPIRES_NS]:
        totals[HEAP_LENGTH] += 1
        _sift(records, links, totals, slot, totals[HEAP_LENGTH])


@njit
def _remove(records: Any, links: Any, heads: Any, totals: Any, slot: int) -> None:
    row, bucket = records[slot, ID_WORDS:], _bucket_of(totals, records[slot, 0], records[slot, 1])
    totals[DIGESTS_SUM] -= digest_row(row, np.int64(0))
    links[bucket, BUCKET] = _unlink(links, BY_ID, slot, links[bucket, BUCKET])
    for by, head in _lists_of(heads, row):
        heads[head] = _unlink(links, by, slot, heads[head])
    if row[P_EXPIRES_NS]:
        last = np.int64(links[totals[HEAP_LENGTH], HEAP])
        totals[HEAP_LENGTH] -= 1
        _sift(records, links, totals, last, np.int64(links[slot, HEAP_POSITION]))
    links[slot, BY_ID], totals[FREE_SLOT] = totals[FREE_SLOT], slot


@njit
def note_batch(records: Any, links: Any, heads: Any, totals: Any, words: Any, rows: Any, pending_at: Any) -> int:
    """Add and remove the transfers that a batch reserved and ended. Return how many ended, or -1 if one is absent."""
    ended = 0
    for i in range(words.shape[0]):
        if pending_at[i] < 0:
            continue
        if flags_of(words, i) & (POST | VOID):
            slot = _find(records, links, totals, words[i, PENDING_LO], words[i, PENDING_HI])
            if not slot:
                return -1
            _remove(records, links, heads, totals, slot)
            ended += 1
        else:
            add(records, links, heads, totals, words[i, 0], words[i, 1], rows[pending_at[i]])
    return ended


@njit
def remove_due(records: Any, links: Any, heads: Any, totals: Any, timestamp_ns: int, out: Any) -> int:
    """Remove the transfers that have timed out, write their slots to `out`, and return their number."""
    found = 0
    while totals[HEAP_LENGTH] and totals[NEXT_EXPIRY_NS] <= timestamp_ns:
        out[found] = links[1, HEAP]
        _remove(records, links, heads, totals, out[found])
        found += 1
    return found


@njit
def cache_record(keys: Any, rows: Any, record: Any) -> None:
    """Insert or replace a transfer in the pending table."""
    at = find_pending(keys, rows, record[0], record[1])
    if at < 0:
        at = insert_pending(keys, rows, record[0], record[1])
    for field in range(PENDING_FIELDS):
        rows[at, field] = record[ID_WORDS + field]


@njit
def cache_named(records: Any, links: Any, totals: Any, words: Any, keys: Any, rows: Any, out: Any) -> tuple[int, int]:
    """Copy into the pending table the active transfers that a batch's posts and voids name.

    Return how many were copied, and how many posts and voids found no transfer. `out` receives the latter's offsets.
    """
    copied = absent = 0
    for i in range(words.shape[0]):
        lo, hi = words[i, PENDING_LO], words[i, PENDING_HI]
        if flags_of(words, i) & (POST | VOID) and find_pending(keys, rows, lo, hi) < 0:
            slot = _find(records, links, totals, lo, hi)
            if slot:
                cache_record(keys, rows, records[slot])
                copied += 1
            else:
                out[absent] = i
                absent += 1
    return copied, absent


@njit
def walk(records: Any, links: Any, by: int, firsts: Any, first_reference: int, out: Any) -> int:
    """Write the slots of these lists to `out`, each back to `first_reference`, and return their number."""
    found = 0
    for i in range(firsts.shape[0]):
        slot = firsts[i]
        while slot and records[slot, R_REF] >= first_reference:
            out[found], slot = slot, links[slot, by]
            found += 1
    return found
