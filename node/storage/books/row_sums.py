"""Scans all accounts to total their postings by ledger and kind, and to list those with recent transfers.

A scan reports the accounts as they were when it was created, although payments go on: `Rows.hold` adds an account
to the scan before its balance changes. The other accounts are read in slices, and no stored row is read.
"""

from __future__ import annotations

import mmap
from typing import Any

import numpy as np

from kibubu_client.country_clock import COUNTRY_CLOCKS, home_clock
from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountKind
from node.ledger.commands import LEDGER_MAX
from node.ledger.compiled import inlined, njit
from node.ledger.history import BrokenHistoryError, Int64s
from node.ledger.prefetch import prefetch_address, prefetch_item
from node.ledger.row_kernels import KIND, brief_of, place_of
from node.ledger.rows import Rows

# A row of sums: ledger, kind, posted debits and credits, and whether the ledger has the requested UTC offset.
POSTED_FIELDS, SUM_FIELDS = 4, 5
SUM_LEDGER, SUM_KIND, SUM_DEBITS, SUM_CREDITS, SUM_HAS_OFFSET = range(SUM_FIELDS)
# A movement: an account, its balance after a transfer, and that transfer's reference.
MOVED_FIELDS = 3
MOVE_ACCOUNT, MOVE_BALANCE, MOVE_REFERENCE = range(MOVED_FIELDS)
SLICE_ACCOUNTS = 16_384
_NEVER = (1 << 63) - 1
_FIXED_OFFSETS = [(CURRENCIES[letters].number, clock.offset_s) for letters, clock in COUNTRY_CLOCKS.items()]
_AHEAD = 64  # the prefetch distance; only some accounts have rows in the pool


@inlined
def _offset_of(offsets: Any, ledger: int) -> int:
    found: int = offsets[0, 1]
    for i in range(1, offsets.shape[0]):
        if offsets[i, 0] == ledger:
            found = offsets[i, 1]
    return found


@njit
def _add_rows(
    pool: Any, places: Any, heads: Any, sorts: Any, numbers: Any, is_seen: Any, since: int, offsets: Any, offset_s: int,
    sums: Any, moved: Any, used: Any,
) -> bool:  # fmt: skip
    """Add the accounts that have not been seen to `sums` and `moved`, whose lengths are in `used`.

    Return False if `sums` is full. This kernel holds the GIL and keeps no state, so two threads need no lock.
    """
    kinds, found, at = used[0], used[1], 0
    for i in range(numbers.shape[0]):
        ahead = place_of(places, numbers[min(i + _AHEAD, numbers.shape[0] - 1)])
        if ahead != 0:
            prefetch_item(pool, ahead)
            prefetch_address(np.intp(pool[ahead].ctypes.data) + 8 * KIND)
        number = numbers[i]
        if not 0 < number < is_seen.shape[0] or is_seen[number]:
            continue
        is_seen[number] = True
        ledger, kind, debits_minor, credits_minor, last = brief_of(pool, places, heads, sorts, number)
        if kinds == 0 or sums[at, SUM_LEDGER] != ledger or sums[at, SUM_KIND] != kind:
            at = 0
            while at < kinds and (sums[at, SUM_LEDGER] != ledger or sums[at, SUM_KIND] != kind):
                at += 1
            if at == kinds:
                if kinds == sums.shape[0]:
                    return False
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
    used[0], used[1] = kinds, found
    return True


class RowScan:
    """A scan of the first `accounts` accounts. Create it between two entries, and always call `finish`, on any thread.

    It lists the accounts with the UTC offset `offset_s` whose last transfer has the reference `since` or a later one.
    """

    def __init__(self, rows: Rows, accounts: int, since: int = _NEVER, offset_s: int = 0) -> None:
        self._rows, self._since, self._offset_s = rows, since, offset_s
        # Each ledger's UTC offset in seconds. The first row is the default.
        self._offsets: Int64s = np.array([(0, home_clock().offset_s), *_FIXED_OFFSETS], np.int64)
        self._is_seen = np.frombuffer(mmap.mmap(-1, accounts + 1, mmap.MAP_PRIVATE), bool)  # zeroed as it is used
        self._sums: Int64s = np.empty((min(accounts, LEDGER_MAX * len(AccountKind)), SUM_FIELDS), np.int64)
        self._moved: Int64s = np.empty((accounts if since != _NEVER else 0, MOVED_FIELDS), np.int64)
        self._used, self._next = np.zeros(2, np.int64), 1
        rows.before_change.append(self._add)
        self._step()  # This completes the scan of a small ledger.

    def finish(self) -> tuple[Int64s, Int64s]:
        """Return the sums, sorted by ledger and kind, and the movements, sorted by account."""
        while self._next < len(self._is_seen):
            self._step()
        sums, moved = self._sums[: self._used[0]], self._moved[: self._used[1]]
        by_account = moved[:, MOVE_ACCOUNT].argsort(kind="stable")  # quick, because nearly all are in order
        return sums[np.lexsort((sums[:, SUM_KIND], sums[:, SUM_LEDGER]))], moved.take(by_account, axis=0)

    def _step(self) -> None:
        first, self._next = self._next, min(self._next + SLICE_ACCOUNTS, len(self._is_seen))
        self._add(np.arange(first, self._next))
        if self._next == len(self._is_seen):
            self._rows.before_change.remove(self._add)

    def _add(self, numbers: Int64s) -> None:
        rows, numbers = self._rows, numbers.astype(np.int64)  # A read-only array would need another compilation.
        if not _add_rows(
            rows.pool, rows.places, rows.heads, rows.sorts, numbers, self._is_seen, self._since, self._offsets,
            self._offset_s, self._sums, self._moved, self._used,
        ):  # fmt: skip
            raise BrokenHistoryError("an account has an unknown ledger or kind")
