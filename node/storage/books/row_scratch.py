"""Spills the second account table, which `verify` builds beside the node's own, to a temporary file.

The file is on the ledger's disk. It is used only if the ledger has more accounts than the row limit and the host has no
memory to spare. It is slow: if transfers touch all accounts, the whole file is rewritten each time the pool fills.
"""

from __future__ import annotations

import logging
import mmap
import os
import tempfile
from pathlib import Path
from typing import NoReturn

import numpy as np

from node.ledger.columns import COLUMN_COUNT
from node.ledger.history import BrokenHistoryError, Int64s
from node.ledger.row_kernels import ROW_BYTES
from node.ledger.rows import ROWS_MAX, Rows
from node.storage.books.row_store import MappedRowStore
from node.storage.disk.host import free_bytes

FREE_TIMES = 2  # this many times the file's size must be free, because the node needs space too
SPARE_TIMES = 3  # this many times the table's size must be spare to stay in memory; three nodes may share a host
_PIECE_ROWS = 1 << 14
_log = logging.getLogger("kibubu.verify")


class _ScratchRowStore(MappedRowStore):
    def __init__(self, memory: mmap.mmap) -> None:
        self._table: Int64s = np.frombuffer(memory, np.int64).reshape(-1, COLUMN_COUNT)
        self.chunk_rows, self.addresses = ROWS_MAX, np.array([self._table.ctypes.data], dtype=np.int64)

    def take_all(self, rows: Rows) -> None:
        """Move all rows from the pool to the file, in file order."""
        for piece in np.flatnonzero(rows.changed_by_chunk(_PIECE_ROWS)).reshape(-1, 1):
            numbers, changed = rows.take_changed(piece, _PIECE_ROWS)
            self._table[numbers] = changed
        rows.drop_stored()

    def complain(self, number: int) -> NoReturn:
        raise BrokenHistoryError(f"the row of account {number} was corrupted in the temporary file of this check")


class Spill:
    """The limit of `held_max` rows on the pool of a new table that will grow to `accounts` rows."""

    def __init__(self, rows: Rows, folder: Path, accounts: int, held_max: int, spare_bytes: int) -> None:
        self._rows, self._held_max = rows, held_max
        is_needed = accounts > held_max and SPARE_TIMES * accounts * ROW_BYTES > spare_bytes
        self._row_store = _row_store_in(folder, accounts) if is_needed else None
        if self._row_store is not None:
            rows.row_store = self._row_store

    def keep_bound(self) -> None:
        if self._row_store is not None and self._rows.held > self._held_max:
            self._row_store.take_all(self._rows)

    def finish(self) -> None:
        """Spill the remaining rows and release the pool's memory, once no more rows will change."""
        if self._row_store is not None:
            self._row_store.take_all(self._rows)
            self._rows.drop_stored()


def _row_store_in(folder: Path, accounts: int) -> _ScratchRowStore | None:
    """Create the temporary row store, or return None if the disk has too little space.

    Its blocks are allocated now, because a failed write to a mapped file would crash the process.
    """
    size = (accounts + 1) * ROW_BYTES
    try:
        if free_bytes(folder) >= FREE_TIMES * size:
            with tempfile.TemporaryFile(dir=folder) as file:
                os.posix_fallocate(file.fileno(), 0, size)
                return _ScratchRowStore(mmap.mmap(file.fileno(), size))
        reason = "too little disk space is free"
    except OSError as error:
        reason = str(error)
    _log.warning(
        "could not create a temporary file of %d bytes in %s (%s), so the check holds all rows in memory",
        size,
        folder,
        reason,
    )
    return None
