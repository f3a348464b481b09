"""A hash of all account rows that costs only what changed: the sum of a digest of each row, so that nodes can compare
their states at agreed positions while they run. It finds a node that went another way; against a forger stands the
hash chain.

A sum does not ask when each of its parts was computed. So the entries before an agreed position digest a slice of the
rows each, and the one there is left with what changed behind them: no entry waits for millions of rows.
"""

from __future__ import annotations

from math import isqrt
from typing import Any, Protocol

import numpy as np

from node.ledger.columns import RowMark
from node.ledger.compiled import inlined, njit
from node.ledger.history import Int64s
from node.ledger.prefetch import prefetch_item, prefetch_row

NOT_HASHED = int(RowMark.NOT_HASHED)
H_DIGEST = 0  # in the head of an account: see row_kernels.py
SLICES_FIRST = 32  # while it is not known how many rows an entry changes
_AHEAD = 128  # rows, of which few are marked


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
    """64 bits of a row, a multiple of four words, and its number: four chains that a processor follows side by side."""
    a = _stirred(np.uint64(number) + np.uint64(0x9E3779B97F4A7C15))
    b, c, d = a ^ np.uint64(0xD1B54A32D192ED03), a ^ np.uint64(0x8CB92BA72F3D8DD7), a ^ np.uint64(0xABC98388FB8FAC03)
    for at in range(0, row.shape[0], 4):
        a, b = _mixed(a, row[at]), _mixed(b, row[at + 1])
        c, d = _mixed(c, row[at + 2]), _mixed(d, row[at + 3])
    return np.int64(_stirred(_mixed(_mixed(_mixed(a, np.int64(b)), np.int64(c)), np.int64(d))))


@njit
def rehash_row(row: Any, number: int, heads: Any) -> int:
    """Note an account's digest anew; returns the difference that this makes to the sum of all."""
    before = heads[number, H_DIGEST]
    heads[number, H_DIGEST] = digest_row(row, number)
    return np.int64(heads[number, H_DIGEST] - before)


@njit
def rehash_rows(pool: Any, marks: Any, owners: Any, first: int, end: int, heads: Any) -> int:
    """The same for each marked row at the places from `first` to before `end`."""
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


@njit
def sum_in_any_order(rows: Any, numbers: Any) -> int:
    """Of rows without a place of their own: only what they hold counts."""
    total = np.int64(0)
    for i in range(numbers.shape[0]):
        total += digest_row(rows[numbers[i]], 0)
    return total


class Hashed(Protocol):
    """See rows.py. Only rows in its pool can have changed."""

    used: int
    digests_sum: int

    def rehash(self, first: int, end: int) -> None: ...


class StateDigest:
    """Chooses when the changed rows of a table are digested."""

    def __init__(self, rows: Hashed) -> None:
        self._rows = rows
        self._slices = SLICES_FIRST
        self._next = 0  # place that the next slice begins with

    def update(self) -> bytes:
        """The sum over all rows, modulo 2^64; takes RowMark.NOT_HASHED away."""
        self._rows.rehash(0, self._rows.used)
        return (self._rows.digests_sum % (1 << 64)).to_bytes(8, "little")

    def begin(self, changes: int, positions: int) -> None:
        """The next sum is wanted `positions` later, and as many changes are expected as there were in the last ones. Of
        k slices each looks at rows / k, and what is left for the end is k / 2 times what an entry changes: k is chosen
        so that the two are equal."""
        each = max(1, changes // positions)
        self._slices = min(isqrt(2 * self._rows.used // each) + 1, positions)
        self._next = 0

    def ahead(self, positions_left: int) -> None:
        """To be called at each position on the way, with those that are left: at the last ones of them, digest the next
        slice of what has changed."""
        if positions_left <= self._slices:
            first = min(self._next, self._rows.used)  # rows may have left the pool
            self._next = first + (self._rows.used - first) // positions_left
            self._rows.rehash(first, self._next)


def digest_in_any_order(rows: Int64s, numbers: Int64s) -> bytes:
    return int(sum_in_any_order(rows, numbers)).to_bytes(8, "little", signed=True)
