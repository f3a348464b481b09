"""Maintains an incremental hash of all account rows, so that running nodes can compare their states.

The hash is the sum of each row's digest, so updating it costs only as much as what changed. It detects a node that has
diverged. It does not protect against forgery; the hash chain does.

The parts of a sum can be computed at different times. Each of the last entries before a comparison point digests one
slice of the rows, and the entry at that point handles only what changed afterwards. No entry waits for millions of
rows.
"""

from __future__ import annotations

from math import isqrt
from typing import Any, Protocol

import numpy as np

from node.ledger.columns import RowMark
from node.ledger.compiled import inlined, njit
from node.ledger.prefetch import prefetch_item, prefetch_row

NOT_HASHED = int(RowMark.NOT_HASHED)
H_DIGEST = 0  # the digest's field in an account's head; see row_kernels.py
SLICES_FIRST = 32  # used until it is known how many rows an entry changes
_AHEAD = 128  # the prefetch distance; large because few rows are marked


@inlined
def _stirred(x: Any) -> Any:
    x = (x ^ (x >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
    x = (x ^ (x >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
    return x ^ (x >> np.uint64(31))


@inlined
def _mixed(a: Any, word: int) -> Any:
    a = (a ^ np.uint64(word)) * np.uint64(0x9FB21C651E98DF25)
    return a ^ (a >> np.uint64(29))


@njit
def digest_row(row: Any, number: int) -> Any:
    """Return a 64-bit digest of a row and its account number.

    The row's length must be a multiple of four words, because the CPU mixes four lanes in parallel.
    """
    a = _stirred(np.uint64(number) + np.uint64(0x9E3779B97F4A7C15))
    b, c, d = a ^ np.uint64(0xD1B54A32D192ED03), a ^ np.uint64(0x8CB92BA72F3D8DD7), a ^ np.uint64(0xABC98388FB8FAC03)
    for at in range(0, row.shape[0], 4):
        a, b = _mixed(a, row[at]), _mixed(b, row[at + 1])
        c, d = _mixed(c, row[at + 2]), _mixed(d, row[at + 3])
    return np.int64(_stirred(_mixed(_mixed(_mixed(a, np.int64(b)), np.int64(c)), np.int64(d))))


@njit
def rehash_row(row: Any, number: int, heads: Any) -> int:
    """Recompute an account's digest, and return the resulting change in the sum of all digests."""
    before = heads[number, H_DIGEST]
    heads[number, H_DIGEST] = digest_row(row, number)
    return np.int64(heads[number, H_DIGEST] - before)


@njit
def rehash_rows(pool: Any, marks: Any, owners: Any, first: int, end: int, heads: Any) -> int:
    """Rehash the marked pool rows from `first` up to `end`, and return the change in the sum of all digests."""
    difference = np.int64(0)
    for at in range(first, end):
        ahead = at + _AHEAD
        if ahead < end and marks[ahead] & NOT_HASHED:
            prefetch_row(pool, ahead)
            prefetch_item(heads, np.int64(owners[ahead]))
        if marks[at] & NOT_HASHED:
            marks[at] &= ~NOT_HASHED
            difference += rehash_row(pool[at], np.int64(owners[at]), heads)
    return difference


class Hashed(Protocol):
    """The part of the row table (rows.py) that hashing needs. Only rows in the pool can have changed."""

    used: int
    digests_sum: int

    def rehash(self, first: int, end: int) -> None: ...


class StateDigest:
    """The scheduler that spreads the hashing of changed rows over the entries before each comparison point."""

    def __init__(self, rows: Hashed) -> None:
        self._rows = rows
        self._slices = SLICES_FIRST
        self._next = 0  # the pool index at which the next slice starts

    def update(self) -> bytes:
        """Hash all remaining changed rows, and return the sum of all digests modulo 2^64."""
        self._rows.rehash(0, self._rows.used)
        return (self._rows.digests_sum % (1 << 64)).to_bytes(8, "little")

    def begin(self, changes: int, positions: int) -> None:
        """Plan the slices for the next hash, due in `positions` entries, from the last interval's `changes`.

        With k slices, each covers rows / k, and k / 2 times one entry's changes remain for the end. k is chosen to make
        these two equal.
        """
        each = max(1, changes // positions)
        self._slices = min(isqrt(2 * self._rows.used // each) + 1, positions)
        self._next = 0

    def ahead(self, positions_left: int) -> None:
        """Hash the next slice of changed rows if the comparison point is near.

        Call this at every position before it.
        """
        if positions_left <= self._slices:
            first = min(self._next, self._rows.used)  # rows may have left the pool
            self._next = first + (self._rows.used - first) // positions_left
            self._rows.rehash(first, self._next)
