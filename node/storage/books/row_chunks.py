"""Account rows on disk: chunks of consecutive rows, each with the position as of which it was written.

    rows   chunk (8, big-endian) -> position (8), rows     170 rows are four LMDB pages of sixteen, nearly full

With millions of accounts, a checkpoint touches hardly any row twice: writing every changed row would be five times the
work of all else that a transfer costs. So a checkpoint writes a part of the chunks, one after the other, and the next
start does to the others again what the history says (node/ledger/redo.py). How much that may be is bounded: all chunks
come round within `redo_bytes` of entries and outcomes, and sooner where the changed rows take too much memory
(row_bound.py).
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
from node.storage.books.row_bound import EARLY_ROWS_MAX, RowBound

CHUNK_ROWS = 170
REDO_BYTES = 1_920_000_000  # ten million transfers with their outcomes: a few seconds at the start
ROWS_WRITTEN_MIN = 16_384  # are written in each interval, whatever its checkpoints hold
_POSITION_BYTES = 8


@dataclass(frozen=True, slots=True)
class RowChanges:
    """What a checkpoint does to the chunks: all of their changed rows, as of one position."""

    position: int
    rows_total: int
    chunks: Int64s  # in order
    numbers: Int64s  # in order
    rows: Int64s

    def values(self, stored: Callable[[int], Any]) -> Iterator[tuple[int, bytearray]]:
        """(chunk, value), one at a time; `stored` gives the value that a chunk has so far, None for a new one."""
        ends = np.searchsorted(self.numbers, (self.chunks + 1) * CHUNK_ROWS).tolist()
        for chunk, begin, end in zip(self.chunks.tolist(), [0, *ends], ends, strict=False):
            first = chunk * CHUNK_ROWS
            value = bytearray(stored(chunk) or b"")
            value += bytes(_POSITION_BYTES + min(CHUNK_ROWS, self.rows_total - first) * ROW_BYTES - len(value))
            value[:_POSITION_BYTES] = self.position.to_bytes(_POSITION_BYTES, "little")
            rows_in(value)[self.numbers[begin:end] - first] = self.rows[begin:end]
            yield chunk, value


class RowSweep:
    """Chooses what a checkpoint writes, and knows from which position on the history would have to be done again."""

    def __init__(
        self, rows_position: int, rows: int, *, rows_written_min: int, redo_bytes: int, bound: RowBound
    ) -> None:
        """Of rows that were just read and brought up to date from `rows_position` on."""
        self._since: Int64s = np.full(chunks_of(rows), rows_position, dtype=np.int64)
        self._rows = rows
        self._rows_written_min, self._redo_bytes, self._bound = rows_written_min, redo_bytes, bound
        self._credit = 0.0  # chunks that are owed
        self._next = 0

    def take(self, table: Rows, position: int, bytes_held: int, share: float = 1.0) -> tuple[RowChanges, int]:
        """(what to write, position behind which rows that are not among it may have changed): of the state at
        `position`, `bytes_held` of entries and outcomes after the last one. `share`: of an interval."""
        counts, rows = table.changed_by_chunk(CHUNK_ROWS), table.accounts_total + 1
        changed = counts > 0
        since: Int64s = np.full(len(changed), position, dtype=np.int64)
        since[: len(self._since)][changed[: len(self._since)]] = self._since[changed[: len(self._since)]]
        chosen = self._choose(counts, rows, bytes_held, int(self._rows_written_min * share))
        since[chosen] = position
        self._since, self._rows = since, rows
        return RowChanges(position, rows, chosen, *table.take_changed(chosen, CHUNK_ROWS)), int(since.min())

    def _choose(self, counts: Int32s, rows: int, bytes_held: int, rows_min: int) -> Int64s:
        """New rows always; of the changed ones all, or, if they are too many, the next ones in turn: as many as the
        history asks for, or as bring the rows in memory back under their bound."""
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
    """Returns (chunk, value) for consecutive rows as of one position. The rows begin at the start of `first_chunk`."""
    head = position.to_bytes(_POSITION_BYTES, "little")
    return [
        (first_chunk + chunk, head + rows[chunk * CHUNK_ROWS : (chunk + 1) * CHUNK_ROWS].tobytes())
        for chunk in range(chunks_of(len(rows)))
    ]


def rows_in(body: Any) -> Int64s:
    """No copy."""
    return np.frombuffer(body, "<i8", offset=_POSITION_BYTES).reshape(-1, COLUMN_COUNT)


def position_of(body: Any) -> int:
    return int.from_bytes(body[:_POSITION_BYTES], "little")


def checked_chunks(items: Iterator[tuple[bytes, Any]]) -> Iterator[tuple[int, Any]]:
    """(chunk, value) of all that is stored. Raises BrokenHistoryError where a chunk is missing or does not fit."""
    rows = 0
    for key, body in items:
        chunk, (count, rest) = int.from_bytes(key, "big"), divmod(len(body) - _POSITION_BYTES, ROW_BYTES)
        if chunk * CHUNK_ROWS != rows or rest or not 0 < count <= CHUNK_ROWS:
            raise BrokenHistoryError(f"account rows: what is stored under {bytes(key).hex()} does not fit the others")
        yield chunk, body
        rows += count
