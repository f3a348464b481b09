"""Implements a fixed-size, 8-way set-associative cache for accounts, pairs and amounts, so any file fits in memory.

A full set evicts its least recently seen entry. An entry that is seen again gets a bonus, so that senders who appear
only once do not evict the receivers who recur.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from fraud.compiled import njit

WAYS = 8
ACCOUNT_SETS_MAX = 1 << 17  # a million accounts, 590 MB when all are in use
PAIR_SETS_MAX = 1 << 18  # two million pairs and amounts, 56 MB
SETS_MIN = 1 << 10
BACK_AGAIN = 4_000_000  # the bonus in ticks for a recurring key; each row takes two ticks


def sets_for(entries: int, most: int) -> int:
    """Return the number of sets for twice as many entries: a power of two from SETS_MIN to `most`."""
    sets = SETS_MIN
    while sets * WAYS < 2 * entries and sets < most:
        sets *= 2
    return sets


@njit
def find(keys: Any, seen: Any, key: int, now: int) -> int:
    """Return the slot of `key`. If the key is new, evict an entry for it and return ~slot, which is negative."""
    sets = keys.shape[0] // WAYS
    mixed = np.uint64(key) * np.uint64(0x9E3779B97F4A7C15)
    first = np.int64((mixed >> np.uint64(20)) & np.uint64(sets - 1)) * WAYS
    oldest: Any = first
    for at in range(first, first + WAYS):
        if keys[at] == key and seen[at] != 0:
            seen[at] = now + BACK_AGAIN
            return at
        if seen[at] < seen[oldest]:
            oldest = at
    keys[oldest] = key
    seen[oldest] = now
    return ~oldest


@njit
def peek(keys: Any, seen: Any, key: int) -> int:
    """Return the slot of `key`, or -1 if it is not cached. Changes nothing."""
    sets = keys.shape[0] // WAYS
    mixed = np.uint64(key) * np.uint64(0x9E3779B97F4A7C15)
    first = np.int64((mixed >> np.uint64(20)) & np.uint64(sets - 1)) * WAYS
    for at in range(first, first + WAYS):
        if keys[at] == key and seen[at] != 0:
            return at
    return -1
