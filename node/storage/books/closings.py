"""Stores each account's closing balance for each local day, and adds up what the batches in between posted.

A report on a past day starts from the closing balances, so its cost depends on that day's transfers and not on all
later ones. The `days` database has two kinds of key:

- offset (2 bytes), day (4), 0 (8): the day's first and last position, and the totals posted by its end.
- offset (2), day (4), account (8): for the accounts up to this one that moved money that day, the number, balance and
  last reference.

`offset` is the UTC offset in minutes, and ledgers with the same offset end their days together. Days are stored in
descending order, so that the newest comes first. A checkpoint writes a day once it has the first entry of a later day.

All of this is derived from the log, and a node can run without it. A day may be missing if an older release wrote the
ledger. That shows as a gap between the positions of consecutive days, and day_backfill.py fills it.

Postings are calculated from the stored outcomes, independently of the kernel.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import numpy as np

from kibubu_client.country_clock import COUNTRY_CLOCKS, Clock, home_clock
from kibubu_client.currencies import clock_of_ledger
from node.ledger.columns import Column
from node.ledger.history import AppliedBatch, BrokenHistoryError, FirstSeen, Int64s
from node.ledger.layout import AMOUNT, CREDIT, DEBIT, O_CREDIT_BALANCE, O_DEBIT_BALANCE, O_ORIGINAL, O_STATUS
from node.ledger.records import OFFSET_BITS, TRANSFER_WORDS, TransferFlag, reference_of
from node.ledger.rows import AnyRows, Rows
from node.storage.batch_codec import open_batch
from node.storage.books.replies import NOT_APPLIED
from node.storage.books.row_sums import (
    MOVE_ACCOUNT,
    MOVE_BALANCE,
    MOVE_REFERENCE,
    MOVED_FIELDS,
    POSTED_FIELDS,
    SUM_CREDITS,
    SUM_DEBITS,
    SUM_HAS_OFFSET,
    SUM_KIND,
    SUM_LEDGER,
    RowScan,
)
from node.storage.disk.checksums import verified_value

NAME = "days"
ROWS_IN_VALUE = 681  # fills almost exactly four LMDB pages
_DAYS_MAX = 0xFFFF_FFFF
_KEY, _ENTRIES = struct.Struct(">hIQ"), struct.Struct("<QQ")

POSTING_FIELDS = 3
POSTING_DEBIT, POSTING_CREDIT, POSTING_AMOUNT = range(POSTING_FIELDS)
_KINDS_MAX = 1 << 16
_ENDS = int(TransferFlag.POST | TransferFlag.VOID)
_TWO_PHASES = int(TransferFlag.PENDING | TransferFlag.POST | TransferFlag.VOID)


@dataclass(frozen=True, slots=True)
class Closing:
    """A closed local day: its range of log positions, and the totals posted by its end."""

    offset_s: int
    day: int  # counted from 1970
    first_position: int
    last_position: int
    posted: Int64s  # (n, 4): ledger, account kind, and all-time posted debits and credits


def offsets_s() -> list[int]:
    """Return every UTC offset at which some ledger's days may end."""
    return sorted({clock.offset_s for clock in (*COUNTRY_CLOCKS.values(), home_clock())})


def day_of(timestamp_ns: int, offset_s: int) -> int:
    return Clock(offset_s // 60).day_number(timestamp_ns)


def next_end_ns(timestamp_ns: int) -> int:
    """Return the next local midnight of any ledger."""
    return min(day_start_ns(day_of(timestamp_ns, offset_s) + 1, offset_s) for offset_s in offsets_s())


def ended_between(before_ns: int, after_ns: int) -> Iterator[tuple[int, int]]:
    """Yield (offset, day) for each local day that was open at `before_ns` and has ended by `after_ns`."""
    for offset_s in offsets_s():
        day = day_of(before_ns, offset_s)
        if day < day_of(after_ns, offset_s):
            yield offset_s, day


def day_start_ns(day: int, offset_s: int) -> int:
    return Clock(offset_s // 60).day_start_ns(day)


def begin_closing(
    rows: Rows, accounts: int, offset_s: int, day: int, first_position: int, last_position: int
) -> Callable[[], list[tuple[bytes, bytes]]]:
    """Begin a day's closing after its last entry. Return the function that computes its keys and values.

    Any thread may call that function, while later entries are applied.
    """
    scan = RowScan(rows, accounts, reference_of(first_position, 0), offset_s)

    def finish() -> list[tuple[bytes, bytes]]:
        sums, moved = scan.finish()
        posted = sums[sums[:, SUM_HAS_OFFSET] != 0][:, :POSTED_FIELDS]
        return items(Closing(offset_s, day, first_position, last_position, posted), moved)

    return finish


def items(closing: Closing, moved: Int64s) -> list[tuple[bytes, bytes]]:
    """Encode a closing as (key, value) pairs, identically however it was computed.

    `moved` must be sorted by account.
    """
    posted = closing.posted[closing.posted[:, SUM_DEBITS:].any(axis=1)]
    posted = posted[np.lexsort((posted[:, SUM_KIND], posted[:, SUM_LEDGER]))]
    entries = _ENTRIES.pack(closing.first_position, closing.last_position)
    found = [(_key(closing.offset_s, closing.day, 0), entries + posted.astype("<i8").tobytes())]
    for at in range(0, len(moved), ROWS_IN_VALUE):
        part = moved[at : at + ROWS_IN_VALUE]
        found.append((_key(closing.offset_s, closing.day, int(part[-1, MOVE_ACCOUNT])), part.astype("<i8").tobytes()))
    return found


def _key(offset_s: int, day: int, account: int) -> bytes:
    return _KEY.pack(offset_s // 60, _DAYS_MAX - day, account)


def is_of(ledgers: Int64s, offset_s: int) -> Any:
    """Return a mask of the ledgers that have this UTC offset."""
    return np.isin(ledgers, [one for one in np.unique(ledgers).tolist() if clock_of_ledger(one).offset_s == offset_s])


# Reading, within an LMDB transaction


def newest_first(txn: Any, database: Any, offset_s: int) -> Iterator[Closing]:
    with txn.cursor(database) as cursor:
        found = cursor.set_range(_key(offset_s, _DAYS_MAX, 0))
        while found:
            key = bytes(cursor.key())
            minutes, turned, account = _KEY.unpack(key)
            if minutes * 60 != offset_s:
                return
            if account:
                raise BrokenHistoryError(f"{NAME} {key.hex()}: a closed day has account balances but no totals")
            value = verified_value(NAME, key, cursor.value())
            first, last = _ENTRIES.unpack_from(value)
            posted = np.frombuffer(value, "<i8", offset=_ENTRIES.size).reshape(-1, 4).astype(np.int64)
            yield Closing(offset_s, _DAYS_MAX - turned, first, last, posted)
            found = turned < _DAYS_MAX and cursor.set_range(_KEY.pack(minutes, turned + 1, 0))


def row_of(txn: Any, database: Any, closing: Closing, account: int) -> tuple[int, int] | None:
    """Return an account's closing balance and last reference, or None if it moved no money on that day."""
    wanted = _key(closing.offset_s, closing.day, account)
    with txn.cursor(database) as cursor:
        if not cursor.set_range(wanted) or bytes(cursor.key())[:6] != wanted[:6]:
            return None
        rows = np.frombuffer(verified_value(NAME, cursor.key(), cursor.value()), "<i8").reshape(-1, MOVED_FIELDS)
        at = int(np.searchsorted(rows[:, MOVE_ACCOUNT], account))
        return (
            (int(rows[at, MOVE_BALANCE]), int(rows[at, MOVE_REFERENCE])) if rows[at, MOVE_ACCOUNT] == account else None
        )


def postings_of(batch: AppliedBatch, first_seen: Callable[[int], FirstSeen]) -> Int64s:
    """Return a batch's postings as int64 (n, 3): debit account, credit account and amount in minor units.

    `first_seen` looks up the pending transfer of a post.
    """
    if not len(batch.outcomes):
        return np.zeros((0, POSTING_FIELDS), dtype=np.int64)
    transfers = open_batch(batch).entry.transfers.copy()
    words, flags = transfers.view(np.int64).reshape(-1, TRANSFER_WORDS), transfers["flags"]
    applied = (batch.outcomes[:, O_STATUS] & NOT_APPLIED) == 0
    plain = words[applied & ((flags & _TWO_PHASES) == 0)][:, DEBIT : AMOUNT + 1]
    posts = []
    for i in np.flatnonzero(applied & ((flags & int(TransferFlag.POST)) != 0)).tolist():
        pending = first_seen(int(batch.outcomes[i, O_ORIGINAL])).words
        posts.append((int(pending[DEBIT]), int(pending[CREDIT]), int(words[i, AMOUNT]) or int(pending[AMOUNT])))
    return np.concatenate([plain, np.array(posts, dtype=np.int64).reshape(-1, POSTING_FIELDS)])


def moves_of(batch: AppliedBatch, first_seen: Callable[[int], FirstSeen]) -> Int64s:
    """Return a batch's movements in order, as int64 (n, 3): account, balance after the transfer, and reference.

    Transfers that only reserve or release funds are included, as they are in an account's history.
    """
    if not len(batch.outcomes):
        return np.zeros((0, MOVED_FIELDS), dtype=np.int64)
    applied = np.flatnonzero((batch.outcomes[:, O_STATUS] & NOT_APPLIED) == 0)
    transfers, outcomes = open_batch(batch).entry.transfers[applied], batch.outcomes[applied]
    words = transfers.view(np.int64).reshape(-1, TRANSFER_WORDS)
    moves: Int64s = np.empty((len(applied), 2, MOVED_FIELDS), dtype=np.int64)
    moves[:, :, MOVE_ACCOUNT] = words[:, DEBIT : CREDIT + 1]
    for i in np.flatnonzero(transfers["flags"] & _ENDS).tolist():
        moves[i, :, MOVE_ACCOUNT] = first_seen(int(outcomes[i, O_ORIGINAL])).words[DEBIT : CREDIT + 1]
    moves[:, 0, MOVE_BALANCE], moves[:, 1, MOVE_BALANCE] = outcomes[:, O_DEBIT_BALANCE], outcomes[:, O_CREDIT_BALANCE]
    moves[:, :, MOVE_REFERENCE] = (batch.position << OFFSET_BITS | applied)[:, np.newaxis]
    return moves.reshape(-1, MOVED_FIELDS)


def by_kind(postings: Int64s, columns: AnyRows) -> Int64s:
    """Sum postings by ledger and account kind, as int64 (n, 4): ledger, kind, debits and credits."""
    sides: Int64s = np.zeros((2, len(postings), POSTED_FIELDS), dtype=np.int64)
    for side in (POSTING_DEBIT, POSTING_CREDIT):
        numbers = postings[:, side]
        sides[side, :, SUM_LEDGER], sides[side, :, SUM_KIND] = (
            columns[numbers, Column.LEDGER],
            columns[numbers, Column.KIND],
        )
        sides[side, :, SUM_DEBITS + side] = postings[:, POSTING_AMOUNT]
    return added_up(*sides)


def added_up(*tables: Int64s) -> Int64s:
    """Add tables of sums together, and return one row for each ledger and kind, sorted by those."""
    rows = np.concatenate(tables)
    keys, places = np.unique(rows[:, SUM_LEDGER] * _KINDS_MAX + rows[:, SUM_KIND], return_inverse=True)
    sums: Int64s = np.zeros((len(keys), POSTED_FIELDS), dtype=np.int64)
    sums[:, SUM_LEDGER], sums[:, SUM_KIND] = keys // _KINDS_MAX, keys % _KINDS_MAX
    np.add.at(sums[:, SUM_DEBITS], places, rows[:, SUM_DEBITS])
    np.add.at(sums[:, SUM_CREDITS], places, rows[:, SUM_CREDITS])
    return sums
