"""Account rows on disk: chunks of consecutive rows, each with the position as of which it was written.

    rows   chunk (8, big-endian) -> position (8), rows     170 rows are four LMDB pages of sixteen, nearly full

With millions of accounts, a checkpoint touches hardly any row twice: writing every changed row would be five times the
work of all else that a transfer costs. So a checkpoint writes a part of the chunks, one after the other, and the next
start does to the others again what the history says (node/ledger/redo.py). How much that may be is bounded: all chunks
come round within `redo_bytes` of entries and outcomes.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from node.ledger.columns import COLUMN_COUNT, RowMark
from node.ledger.compiled import njit
from node.ledger.history import BrokenHistoryError, Int64s
from node.storage.disk.checked import unseal

CHUNK_ROWS = 170
REDO_BYTES = 1_920_000_000  # ten million transfers with their outcomes: a few seconds at the start
ROWS_WRITTEN_MIN = 16_384  # each checkpoint writes as many, whatever it holds
_NOT_STORED = int(RowMark.NOT_STORED)
_POSITION_BYTES, _ROW_BYTES = 8, COLUMN_COUNT * 8


@njit
def _changed_chunks(marks: Any, rows: int, chunk_rows: int, out: Any) -> None:
    """out[chunk] = whether a row of it is not stored as it is now."""
    for chunk in range(out.shape[0]):
        out[chunk] = False
        for row in range(chunk * chunk_rows, min(rows, (chunk + 1) * chunk_rows)):
            if marks[row] & _NOT_STORED:
                out[chunk] = True
                break


class RowSweep:
    """Chooses what a checkpoint writes, and knows from which position on the history would have to be done again."""

    def __init__(self, rows_position: int, rows: int, *, rows_written_min: int, redo_bytes: int) -> None:
        """Of rows that were just read and brought up to date from `rows_position` on."""
        self._since: Int64s = np.full(chunks_of(rows), rows_position, dtype=np.int64)
        self._rows = rows
        self._rows_written_min, self._redo_bytes = rows_written_min, redo_bytes
        self._credit = 0.0  # chunks that are owed
        self._next = 0

    def take(self, columns: Int64s, marks: Any, rows: int, position: int, bytes_held: int) -> tuple[Any, int]:
        """(list of (chunk, value), position behind which rows that are not among them may have changed): of the state
        at `position`, `bytes_held` of entries and outcomes after the last one."""
        changed = np.zeros(chunks_of(rows), dtype=np.bool_)
        _changed_chunks(marks, rows, CHUNK_ROWS, changed)
        since: Int64s = np.full(len(changed), position, dtype=np.int64)
        since[: len(self._since)][changed[: len(self._since)]] = self._since[changed[: len(self._since)]]
        chosen = self._choose(changed, rows, bytes_held)
        values, head = [], position.to_bytes(_POSITION_BYTES, "little")
        for chunk in chosen.tolist():
            first, end = chunk * CHUNK_ROWS, min(rows, (chunk + 1) * CHUNK_ROWS)
            values.append((chunk, b"".join((head, columns[first:end].data))))
            marks[first:end] &= ~_NOT_STORED & 0xFF
        since[chosen] = position
        self._since, self._rows = since, rows
        return values, int(since.min())

    def _choose(self, changed: Any, rows: int, bytes_held: int) -> Int64s:
        """New rows always; of the changed ones all, or, if they are too many, the next ones in turn."""
        numbers = np.flatnonzero(changed)
        new = numbers >= self._rows // CHUNK_ROWS if rows > self._rows else np.zeros(len(numbers), dtype=np.bool_)
        self._credit = min(self._credit + len(changed) * bytes_held / self._redo_bytes, float(len(changed)))
        budget = self._rows_written_min // CHUNK_ROWS + int(self._credit)
        self._credit -= int(self._credit)
        old = numbers[~new]
        if len(old) > budget:
            at = int(np.searchsorted(old, self._next))
            old = np.concatenate([old[at:], old[:at]])[:budget]
            self._next = int(old[-1]) + 1 if budget else self._next
        return np.sort(np.concatenate([old, numbers[new]]))


def chunks_of(rows: int) -> int:
    return (rows + CHUNK_ROWS - 1) // CHUNK_ROWS


def chunk_values(rows: Int64s, position: int) -> list[tuple[int, bytes]]:
    """All of a table as of one position."""
    head = position.to_bytes(_POSITION_BYTES, "little")
    return [
        (chunk, head + rows[chunk * CHUNK_ROWS : (chunk + 1) * CHUNK_ROWS].tobytes())
        for chunk in range(chunks_of(len(rows)))
    ]


def load_chunks(cursor: Any, columns: Int64s, known: Int64s) -> int:
    """Read all into `columns`, and into `known` the position of each chunk; returns how many accounts there are. Raises
    BrokenHistoryError where a chunk is missing or does not fit."""
    rows = 0
    for key, value in cursor.iternext():
        body = unseal("rows", key, value)
        chunk, size = int.from_bytes(key, "big"), len(body) - _POSITION_BYTES
        first = chunk * CHUNK_ROWS
        end = first + size // _ROW_BYTES
        if first != rows or end > len(columns) or size % _ROW_BYTES or not 0 < end - first <= CHUNK_ROWS:
            raise BrokenHistoryError(f"account rows: what is stored under {bytes(key).hex()} does not fit the others")
        columns[first:end] = np.frombuffer(body, "<i8", offset=_POSITION_BYTES).reshape(-1, COLUMN_COUNT)
        known[chunk] = int.from_bytes(body[:_POSITION_BYTES], "little")
        rows = end
    return max(rows - 1, 0)
