"""Scans all accounts to total their postings by ledger and kind, and to list those with recent transfers.

Payments wait during the scan, so it is compiled and reads no stored row.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from node.ledger.compiled import inlined, njit
from node.ledger.prefetch import prefetch_address, prefetch_item
from node.ledger.row_kernels import KIND, brief_of

# A row of sums: ledger, kind, posted debits and credits, and whether the ledger has the requested UTC offset.
POSTED_FIELDS, SUM_FIELDS = 4, 5
SUM_LEDGER, SUM_KIND, SUM_DEBITS, SUM_CREDITS, SUM_HAS_OFFSET = range(SUM_FIELDS)
# A movement: an account, its balance after a transfer, and that transfer's reference.
MOVED_FIELDS = 3
MOVE_ACCOUNT, MOVE_BALANCE, MOVE_REFERENCE = range(MOVED_FIELDS)
_AHEAD = 64  # the prefetch distance; only some accounts have rows in the pool


@inlined
def _offset_of(offsets: Any, ledger: int) -> int:
    found: int = offsets[0, 1]
    for i in range(1, offsets.shape[0]):
        if offsets[i, 0] == ledger:
            found = offsets[i, 1]
    return found


@njit
def sum_rows(
    pool: Any, places: Any, heads: Any, sorts: Any, accounts: int, since: int, offsets: Any, offset_s: int, sums: Any,
    moved: Any,
) -> tuple[int, int]:  # fmt: skip
    """Fill `sums`, and list in `moved` the accounts of `offset_s` whose last transfer is at `since` or later.

    Return how many rows of each were used. The first result is -1 if `sums` is too small. `offsets` holds (ledger, UTC
    offset in seconds), and its first row is the default.
    """
    kinds, found, at = 0, 0, 0
    for number in range(1, accounts + 1):
        if number + _AHEAD <= accounts and places[number + _AHEAD] != 0:
            prefetch_item(pool, np.int64(places[number + _AHEAD]))
            prefetch_address(np.intp(pool[places[number + _AHEAD]].ctypes.data) + 8 * KIND)
        ledger, kind, debits_minor, credits_minor, last = brief_of(pool, places, heads, sorts, number)
        if kinds == 0 or sums[at, SUM_LEDGER] != ledger or sums[at, SUM_KIND] != kind:
            at = 0
            while at < kinds and (sums[at, SUM_LEDGER] != ledger or sums[at, SUM_KIND] != kind):
                at += 1
            if at == kinds:
                if kinds == sums.shape[0]:
                    return -1, 0
                sums[at, SUM_LEDGER], sums[at, SUM_KIND] = ledger, kind
                sums[at, SUM_DEBITS] = sums[at, SUM_CREDITS] = 0
                sums[at, SUM_HAS_OFFSET] = _offset_of(offsets, ledger) == offset_s
                kinds += 1
        sums[at, SUM_DEBITS] += debits_minor
        sums[at, SUM_CREDITS] += credits_minor
        if sums[at, SUM_HAS_OFFSET] and last >= since:
            moved[found, MOVE_ACCOUNT], moved[found, MOVE_BALANCE] = number, credits_minor - debits_minor
            moved[found, MOVE_REFERENCE] = last
            found += 1
    return kinds, found
