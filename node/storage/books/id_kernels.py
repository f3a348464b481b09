"""Provides the compiled loops of the ID index. An ID is two int64 words, low word first, compared as unsigned."""

from __future__ import annotations

from typing import Any

import numpy as np

from node.ledger.compiled import allocating, inlined, njit, unlocked
from node.ledger.layout import ID_HI, ID_LO
from node.ledger.prefetch import FETCHED_AHEAD, prefetch_address, prefetch_item, word_at

FILTER_BLOCK_WORDS = 8  # a cache line
_PROBES = 6
_HASH, _OFFSET, _BLOCK = 2, 3, 4  # fields in a row of `wanted`, after the ID


@inlined
def _is_less(lo: int, hi: int, other_lo: int, other_hi: int) -> bool:
    if hi != other_hi:
        return np.uint64(hi) < np.uint64(other_hi)
    return np.uint64(lo) < np.uint64(other_lo)


@inlined
def _mixed(lo: int, hi: int) -> int:
    x = (np.uint64(lo) + np.uint64(0x9E3779B97F4A7C15)) ^ (np.uint64(hi) * np.uint64(0xD6E8FEB86659FD93))
    x = (x ^ (x >> np.uint64(32))) * np.uint64(0xD6E8FEB86659FD93)
    x = (x ^ (x >> np.uint64(29))) * np.uint64(0xBF58476D1CE4E5B9)
    return x ^ (x >> np.uint64(32))


@inlined
def _block_at(x: int, blocks: int) -> int:
    """Return the word offset of the Bloom filter block for an ID with this hash."""
    return np.int64((x >> np.uint64(20)) % blocks) * FILTER_BLOCK_WORDS


@unlocked
def fill_filter(words: Any, ids: Any) -> None:
    """Add IDs to a blocked Bloom filter, setting six bits in one block for each ID.

    The filter is larger than any CPU cache, so blocks are prefetched a few IDs ahead.
    """
    blocks = np.uint64(words.shape[0] // FILTER_BLOCK_WORDS)
    for i in range(ids.shape[0]):
        ahead = i + FETCHED_AHEAD
        if ahead < ids.shape[0]:
            prefetch_item(words, _block_at(_mixed(ids[ahead, ID_LO], ids[ahead, ID_HI]), blocks))
        x = _mixed(ids[i, ID_LO], ids[i, ID_HI])
        at = _block_at(x, blocks)
        y = x * np.uint64(0x9E3779B97F4A7C15)
        for _ in range(_PROBES):
            bit = y >> np.uint64(55)
            words[at + np.int64(bit >> np.uint64(6))] |= np.uint64(1) << (bit & np.uint64(63))
            y = y << np.uint64(9)


@inlined
def _may_have(block: int, x: int) -> bool:
    """Return whether the Bloom filter block at this address may contain the ID with this hash."""
    y = x * np.uint64(0x9E3779B97F4A7C15)
    for _ in range(_PROBES):
        bit = y >> np.uint64(55)
        if word_at(block + 8 * np.int64(bit >> np.uint64(6))) >> (bit & np.uint64(63)) & np.uint64(1) == 0:
            return False
        y = y << np.uint64(9)
    return True


@njit
def candidates(edges: Any, filters: Any, words: Any, out: Any, wanted: Any, found: Any, first_run: int) -> Any:
    """List in `found` the (run, offset) pairs where a run from `first_run` on may contain an ID that is not yet found.

    Return the number of pairs, and the run at which to resume if `found` became full. `found` must have at least one
    row for each ID. `edges[run]` holds a run's first and last ID, and `filters[run]` the address and block count of its
    Bloom filter. `wanted` is scratch space.
    """
    runs, count = edges.shape[0], 0
    for i in range(words.shape[0]):
        if out[i] == 0:
            wanted[count, ID_LO], wanted[count, ID_HI], wanted[count, _OFFSET] = words[i, ID_LO], words[i, ID_HI], i
            count += 1
    if count == 0:
        return 0, runs
    low = high = 0
    for i in range(1, count):
        if _is_less(wanted[i, ID_LO], wanted[i, ID_HI], wanted[low, ID_LO], wanted[low, ID_HI]):
            low = i
        elif _is_less(wanted[high, ID_LO], wanted[high, ID_HI], wanted[i, ID_LO], wanted[i, ID_HI]):
            high = i
    are_hashed, many = False, 0
    for run in range(first_run, runs):
        first, last = edges[run, 0], edges[run, 1]
        if _is_less(last[ID_LO], last[ID_HI], wanted[low, ID_LO], wanted[low, ID_HI]):
            continue
        if _is_less(wanted[high, ID_LO], wanted[high, ID_HI], first[ID_LO], first[ID_HI]):
            continue
        if found.shape[0] - many < count:
            return many, run
        if not are_hashed:
            for i in range(count):
                wanted[i, _HASH] = np.int64(_mixed(wanted[i, ID_LO], wanted[i, ID_HI]))
            are_hashed = True
        address, blocks = filters[run, 0], np.uint64(filters[run, 1])
        for i in range(count):
            lo, hi = wanted[i, ID_LO], wanted[i, ID_HI]
            wanted[i, _BLOCK] = 0
            if not _is_less(last[ID_LO], last[ID_HI], lo, hi) and not _is_less(lo, hi, first[ID_LO], first[ID_HI]):
                wanted[i, _BLOCK] = address + 8 * _block_at(np.uint64(wanted[i, _HASH]), blocks)
                if i < FETCHED_AHEAD:
                    prefetch_address(wanted[i, _BLOCK])
        for i in range(count):
            ahead = i + FETCHED_AHEAD
            if ahead < count and wanted[ahead, _BLOCK]:
                prefetch_address(wanted[ahead, _BLOCK])
            if wanted[i, _BLOCK] and _may_have(wanted[i, _BLOCK], np.uint64(wanted[i, _HASH])):
                found[many, 0], found[many, 1] = run, wanted[i, _OFFSET]
                many += 1
    return many, runs


@njit
def chunk_of(fences: Any, lo: int, hi: int) -> int:
    """Return the last chunk whose first ID is at most this ID, or 0 if the ID precedes all chunks."""
    low, high = 0, fences.shape[0]
    while high - low > 1:
        middle = (low + high) // 2
        if _is_less(lo, hi, fences[middle, ID_LO], fences[middle, ID_HI]):
            high = middle
        else:
            low = middle
    return low


@njit
def note_chunks(fences: Any, words: Any, where: Any, chunks: Any) -> None:
    """Set each `chunks[k]` to the chunk that would contain the ID `words[where[k]]`."""
    for k in range(chunks.shape[0]):
        chunks[k] = chunk_of(fences, words[where[k], ID_LO], words[where[k], ID_HI])


@njit
def count_up_to(ids: Any, lo: int, hi: int) -> int:
    """Return how many of `ids`, which must be sorted and not empty, are at most this ID."""
    if _is_less(lo, hi, ids[0, ID_LO], ids[0, ID_HI]):
        return 0
    return chunk_of(ids, lo, hi) + 1


@njit
def search_chunk(ids: Any, refs: Any, words: Any, wanted: Any, out: Any) -> None:
    """Fill `out` with the references of those `wanted` transfers whose IDs are in this chunk."""
    for k in range(wanted.shape[0]):
        i = wanted[k]
        lo, hi = words[i, ID_LO], words[i, ID_HI]
        at = chunk_of(ids, lo, hi)
        if ids[at, ID_LO] == lo and ids[at, ID_HI] == hi:
            out[i] = refs[at]


@unlocked
def is_sorted(ids: Any) -> bool:
    for i in range(1, ids.shape[0]):
        if not _is_less(ids[i - 1, ID_LO], ids[i - 1, ID_HI], ids[i, ID_LO], ids[i, ID_HI]):
            return False
    return True


@allocating
def merge_two(ids_a: Any, refs_a: Any, ids_b: Any, refs_b: Any) -> Any:
    """Merge two sorted runs, and return the merged IDs and references."""
    n_a, n_b = refs_a.shape[0], refs_b.shape[0]
    ids, refs = np.empty((n_a + n_b, 2), dtype=np.int64), np.empty(n_a + n_b, dtype=np.int64)
    a = b = 0
    for at in range(n_a + n_b):
        take_a = b == n_b or (a < n_a and _is_less(ids_a[a, ID_LO], ids_a[a, ID_HI], ids_b[b, ID_LO], ids_b[b, ID_HI]))
        if take_a:
            ids[at, ID_LO], ids[at, ID_HI], refs[at] = ids_a[a, ID_LO], ids_a[a, ID_HI], refs_a[a]
            a += 1
        else:
            ids[at, ID_LO], ids[at, ID_HI], refs[at] = ids_b[b, ID_LO], ids_b[b, ID_HI], refs_b[b]
            b += 1
    return ids, refs
