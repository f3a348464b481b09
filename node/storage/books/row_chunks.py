"""Stores account rows in chunks of consecutive rows, and limits how many rows a node keeps in its own memory.

Each chunk carries the log position at which it was written. The `rows` database maps a chunk number (8 bytes,
big-endian) to a position (8) and the rows. 170 rows almost fill 64 KiB of LMDB pages.

With millions of accounts, almost no row changes twice between checkpoints, and writing every changed row would cost
five times as much as the rest of a transfer. Each checkpoint therefore writes only some chunks, in rotation, and the
next start replays the history onto the others (see node/ledger/redo.py). The replay is bounded: every chunk is written
within `redo_bytes` of entries and outcomes, and sooner if the changed rows use too much memory (see `RowBound`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import numpy as np

from node.ledger.columns import COLUMN_COUNT
from node.ledger.history import BrokenHistoryError, Int64s
from node.ledger.row_kernels import ROW_BYTES
from node.ledger.rows import Int32s, Rows

HELD_PERCENT, ALL_PERCENT = 20, 100
HELD_ROWS_MIN = 1_000_000  # a ledger up to this size never writes rows just to save memory
STEP_ROWS_MAX = 32_768  # this many rows above the target make a checkpoint due
ROOM_STEPS = 8  # headroom below the limit, for rows that change during checkpoints
EARLY_ROWS_MAX = 2 * STEP_ROWS_MAX  # the most extra rows in one checkpoint, because an entry may wait for it

CHUNK_ROWS = 170
REDO_BYTES = 1_920_000_000  # ten million transfers with their outcomes, which take a few seconds to replay
ROWS_WRITTEN_MIN = 16_384  # written in each interval, however little log there is
_POSITION_BYTES = 8


@dataclass(frozen=True, slots=True)
class RowBound:
    """Limits how many account rows a node keeps in its own memory.

    Those rows are the ones with unstored changes. The limit is enforced by storing more of them and, as a last resort,
    by making entries wait for a checkpoint.

    The limit is a share of all accounts, because a chunk is always written whole. At one fifth, about every third row
    that is written has changed, whatever the ledger's size. A smaller share saves memory and shortens start-up, but
    costs more writes.
    """

    percent: int = HELD_PERCENT
    rows_min: int = HELD_ROWS_MIN

    @property
    def keeps_all(self) -> bool:
        """Return whether rows stay in memory even after they are stored. Reloading one costs more than a transfer."""
        return self.percent >= ALL_PERCENT

    def most(self, accounts: int) -> int:
        return max(self.rows_min, accounts * self.percent // 100)

    def _step(self, accounts: int) -> int:
        return min(self.most(accounts) // (4 * ROOM_STEPS), STEP_ROWS_MAX)

    def left_changed(self, accounts: int) -> int:
        """Return how many changed rows a checkpoint may leave unstored."""
        most = self.most(accounts)
        return most - ROOM_STEPS * self._step(accounts) if accounts > most else most

    def is_due(self, accounts: int, held: int) -> bool:
        """Return whether so many rows are in memory that a checkpoint should start."""
        return held > self.left_changed(accounts) + self._step(accounts)

    def is_full(self, accounts: int, held: int, held_at_checkpoint: int) -> bool:
        """Return whether the next entry must wait for a checkpoint.

        A node that starts with too many rows, for example after the setting was lowered, may still add one step of rows
        for each checkpoint until it is back under the limit.
        """
        return held > self.most(accounts) and held - held_at_checkpoint >= self._step(accounts)


@dataclass(frozen=True, slots=True)
class RowChanges:
    """The chunks that a checkpoint writes, with all of their changed rows as of one position."""

    position: int
    rows_total: int
    chunks: Int64s  # sorted
    numbers: Int64s  # sorted account numbers
    rows: Int64s

    def values(self, stored: Callable[[int], Any]) -> Iterator[tuple[int, bytearray]]:
        """Yield each (chunk, new value). `stored` returns a chunk's current value, or None for a new chunk."""
        ends = np.searchsorted(self.numbers, (self.chunks + 1) * CHUNK_ROWS).tolist()
        for chunk, begin, end in zip(self.chunks.tolist(), [0, *ends], ends, strict=False):
            first = chunk * CHUNK_ROWS
            value = bytearray(stored(chunk) or b"")
            value += bytes(_POSITION_BYTES + min(CHUNK_ROWS, self.rows_total - first) * ROW_BYTES - len(value))
            value[:_POSITION_BYTES] = self.position.to_bytes(_POSITION_BYTES, "little")
            rows_in(value)[self.numbers[begin:end] - first] = self.rows[begin:end]
            yield chunk, value


class RowSweep:
    """The scheduler that chooses each checkpoint's chunks, and tracks where a start must begin its replay."""

    def __init__(
        self, rows_position: int, rows: int, *, rows_written_min: int, redo_bytes: int, bound: RowBound
    ) -> None:
        """Start with rows that have just been loaded, and replayed from `rows_position` on."""
        self._since: Int64s = np.full(chunks_of(rows), rows_position, dtype=np.int64)
        self._rows = rows
        self._rows_written_min, self._redo_bytes, self._bound = rows_written_min, redo_bytes, bound
        self._credit = 0.0  # chunks that are due but not yet written
        self._next = 0

    def take(self, table: Rows, position: int, bytes_held: int, share: float = 1.0) -> tuple[RowChanges, int]:
        """Return the rows for a checkpoint at `position`, and the position after which a start must replay.

        `bytes_held` is the size of the entries and outcomes since the last checkpoint. `share` is the fraction of an
        interval that this checkpoint covers.
        """
        counts, rows = table.changed_by_chunk(CHUNK_ROWS), table.accounts_total + 1
        changed = counts > 0
        since: Int64s = np.full(len(changed), position, dtype=np.int64)
        since[: len(self._since)][changed[: len(self._since)]] = self._since[changed[: len(self._since)]]
        chosen = self._choose(counts, rows, bytes_held, int(self._rows_written_min * share))
        since[chosen] = position
        self._since, self._rows = since, rows
        return RowChanges(position, rows, chosen, *table.take_changed(chosen, CHUNK_ROWS)), int(since.min())

    def _choose(self, counts: Int32s, rows: int, bytes_held: int, rows_min: int) -> Int64s:
        """Return the chunks to write: all with new rows, and the next changed ones in rotation.

        Enough changed chunks are chosen to keep both the replay and the rows in memory within their limits.
        """
        numbers = np.flatnonzero(counts)
        new = numbers >= self._rows // CHUNK_ROWS if rows > self._rows else np.zeros(len(numbers), dtype=np.bool_)
        self._credit = min(self._credit + len(counts) * bytes_held / self._redo_bytes, float(len(counts)))
        budget = rows_min // CHUNK_ROWS + int(self._credit)
        self._credit -= int(self._credit)
        old = numbers[~new]
        if len(old) > budget:
            old = np.roll(old, -int(np.searchsorted(old, self._next)))
            summed = np.cumsum(counts[old])
            too_many = min(int(summed[-1]) - self._bound.left_changed(rows - 1), EARLY_ROWS_MAX)
            old = old[: max(budget, int(np.searchsorted(summed, too_many)) + 1 if too_many > 0 else 0)]
            self._next = int(old[-1]) + 1 if len(old) else self._next
        return np.sort(np.concatenate([old, numbers[new]]))


def chunks_of(rows: int) -> int:
    return (rows + CHUNK_ROWS - 1) // CHUNK_ROWS


def chunk_values(rows: Int64s, position: int, first_chunk: int = 0) -> list[tuple[int, bytes]]:
    """Return (chunk, value) pairs for consecutive rows as of one position, starting with `first_chunk`."""
    head = position.to_bytes(_POSITION_BYTES, "little")
    return [
        (first_chunk + chunk, head + rows[chunk * CHUNK_ROWS : (chunk + 1) * CHUNK_ROWS].tobytes())
        for chunk in range(chunks_of(len(rows)))
    ]


def rows_in(body: Any) -> Int64s:
    """Return a view of the rows in a chunk's value, without copying."""
    return np.frombuffer(body, "<i8", offset=_POSITION_BYTES).reshape(-1, COLUMN_COUNT)


def position_of(body: Any) -> int:
    return int.from_bytes(body[:_POSITION_BYTES], "little")


def checked_chunks(items: Iterator[tuple[bytes, Any]]) -> Iterator[tuple[int, Any]]:
    """Yield each stored (chunk, value). Raise BrokenHistoryError if a chunk is missing or has the wrong size."""
    rows = 0
    for key, body in items:
        chunk, (count, rest) = int.from_bytes(key, "big"), divmod(len(body) - _POSITION_BYTES, ROW_BYTES)
        if chunk * CHUNK_ROWS != rows or rest or not 0 < count <= CHUNK_ROWS:
            raise BrokenHistoryError(
                f"account rows: the chunk stored under {bytes(key).hex()} is out of sequence or has the wrong size"
            )
        yield chunk, body
        rows += count
