"""Backfills the daily closing balances that an older release did not write, by reading the log.

It works in small steps, oldest day first. A day that is unfinished when the node stops is started again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

import numpy as np

from kibubu_client.currencies import clock_of_ledger
from node.ledger.columns import Column
from node.ledger.history import AppliedBatch, Int64s
from node.storage.archive.catalog import ArchiveError
from node.storage.books.closings import (
    Closing,
    added_up,
    by_kind,
    day_of,
    is_of,
    items,
    moves_of,
    offsets_s,
    postings_of,
)
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.row_sums import MOVE_ACCOUNT, SLICE_ACCOUNTS, SUM_LEDGER
from node.storage.books.scrub import STEP_BYTES

BYTES_PER_S, PASS_S_MIN = 1 << 20, 3_600.0  # throttled: a day of a million payments takes twenty minutes
_MOVES_MAX = 1 << 20  # beyond this many, only each account's last movement is kept
_NOTHING: Int64s = np.zeros((0, 4), dtype=np.int64)


class DayBackfill:
    """The background task that backfills closed days.

    `has_room` returns whether the disk has space for optional data.
    """

    def __init__(self, store: LedgerStore, has_room: Callable[[], bool] = lambda: True) -> None:
        self._store, self._has_room = store, has_room
        self._steps = self._pass()

    def step(self) -> int:
        """Read about `STEP_BYTES` of the log, and return the size.

        Return 0 if no day is missing, or the disk is too full.
        """
        try:
            size = next(self._steps, 0)
        except ArchiveError:  # The archive's scrubber reports the file, and the next pass tries again.
            size = 0
        if not size:
            self._steps = self._pass()
        return size

    def _pass(self) -> Iterator[int]:
        ledgers = np.unique(self._store.posted_now()[1][:, SUM_LEDGER]).tolist()
        for offset_s in offsets_s():
            if not any(clock_of_ledger(ledger).offset_s == offset_s for ledger in ledgers):
                continue  # no account has this offset; once one does, the next pass backfills it
            while self._has_room() and (missing := self._first_missing(offset_s)) is not None:
                yield from self._make(offset_s, *missing)

    def _first_missing(self, offset_s: int) -> tuple[int, int, Int64s] | None:
        """Return the first missing day's first position, the durable position, and the totals before that day.

        Return None if all days that have ended are stored.
        """
        with self._store.database.snapshot() as snapshot:
            durable = snapshot.state()
            first, posted = 1, _NOTHING
            for closing in reversed(list(snapshot.closed_days(offset_s))):
                if closing.first_position != first:
                    return first, durable.position, posted
                first, posted = self._store.stored_from(closing.last_position + 1), closing.posted
        if first > durable.position:
            return None
        day = day_of(self._store.timestamp_at(first), offset_s)
        return (first, durable.position, posted) if day < day_of(durable.timestamp_ns, offset_s) else None

    def _make(self, offset_s: int, first: int, durable: int, posted: Int64s) -> Iterator[int]:
        day = day_of(self._store.timestamp_at(first), offset_s)
        moves, position, last, has_ended = _LastMoves(), first, first, False
        while not has_ended and position <= durable:
            batches = self._store.export(position, durable, STEP_BYTES)
            of_day = [batch for batch in batches if day_of(batch.timestamp_ns, offset_s) == day]
            has_ended = len(of_day) < len(batches)
            if of_day:
                last = of_day[-1].position
                position = self._store.stored_from(last + 1)
                posted = added_up(posted, self._posted_in(of_day, offset_s))
                moves.add([moves_of(batch, self._store.first_seen) for batch in of_day])
            yield sum(len(batch.entry) for batch in batches) + 1
        rows = moves.of_each()
        slices = np.array_split(rows[:, MOVE_ACCOUNT], len(rows) // SLICE_ACCOUNTS + 1)  # Each read holds the GIL.
        rows = rows[np.concatenate([is_of(self._store.columns[some, Column.LEDGER], offset_s) for some in slices])]
        self._store.database.write_day(items(Closing(offset_s, day, first, last, posted), rows))

    def _posted_in(self, batches: list[AppliedBatch], offset_s: int) -> Int64s:
        postings = [postings_of(batch, self._store.first_seen) for batch in batches]
        sums = by_kind(np.concatenate(postings), self._store.columns)
        mine: Int64s = sums[is_of(sums[:, SUM_LEDGER], offset_s)]
        return mine


class _LastMoves:
    """The last movement (see `moves_of`) of each account that moved money."""

    def __init__(self) -> None:
        self._parts: list[Int64s] = []
        self._held = 0

    def add(self, parts: list[Int64s]) -> None:
        self._parts += parts
        self._held += sum(len(part) for part in parts)
        if self._held > _MOVES_MAX:
            self._parts = [self.of_each()]
            self._held = 0

    def of_each(self) -> Int64s:
        """Return each account's last movement, sorted by account."""
        newest_first = np.concatenate([np.zeros((0, 3), dtype=np.int64), *self._parts])[::-1]
        _, places = np.unique(newest_first[:, MOVE_ACCOUNT], return_index=True)
        last: Int64s = newest_first[places]
        return last
