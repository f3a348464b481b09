"""A shelf for a second table of all accounts, which `verify` builds beside the node's own: a file without a name, on
the ledger's disk. It is made only for a ledger of more accounts than may be in memory, and on a host that has none to
spare: where transfers go between all accounts, the whole file is written again for each poolful of rows."""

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
from node.storage.books.row_shelf import MappedShelf
from node.storage.disk.host import free_bytes

FREE_TIMES = 2  # its size must be free on the disk: the node needs room as well
SPARE_TIMES = 3  # without it, its size must be to spare in memory: three nodes may share a host
_PIECE_ROWS = 1 << 14
_log = logging.getLogger("kibubu.verify")


class _ScratchShelf(MappedShelf):
    def __init__(self, memory: mmap.mmap) -> None:
        self._table: Int64s = np.frombuffer(memory, np.int64).reshape(-1, COLUMN_COUNT)
        self.chunk_rows, self.addresses = ROWS_MAX, np.array([self._table.ctypes.data], dtype=np.int64)

    def take_all(self, rows: Rows) -> None:
        """Empties the pool, in the order of the file."""
        for piece in np.flatnonzero(rows.changed_by_chunk(_PIECE_ROWS)).reshape(-1, 1):
            numbers, changed = rows.take_changed(piece, _PIECE_ROWS)
            self._table[numbers] = changed
        rows.drop_stored()

    def complain(self, number: int) -> NoReturn:
        raise BrokenHistoryError(f"the row of account {number} has changed in the temporary file of this check")


class Spill:
    """Keeps the pool of an empty table, which will have so many accounts, to `held_max` rows."""

    def __init__(self, rows: Rows, folder: Path, accounts: int, held_max: int, spare_bytes: int) -> None:
        self._rows, self._held_max = rows, held_max
        is_needed = accounts > held_max and SPARE_TIMES * accounts * ROW_BYTES > spare_bytes
        self._shelf = _shelf_in(folder, accounts) if is_needed else None
        if self._shelf is not None:
            rows.shelf = self._shelf

    def keep_bound(self) -> None:
        if self._shelf is not None and self._rows.held > self._held_max:
            self._shelf.take_all(self._rows)

    def finish(self) -> None:
        """No more rows will change, so the pool's memory goes back to the system."""
        if self._shelf is not None:
            self._shelf.take_all(self._rows)
            self._rows.drop_stored()


def _shelf_in(folder: Path, accounts: int) -> _ScratchShelf | None:
    """None = the disk has no room for it. Its blocks are taken now: a write to a mapped file cannot fail politely."""
    size = (accounts + 1) * ROW_BYTES
    try:
        if free_bytes(folder) >= FREE_TIMES * size:
            with tempfile.TemporaryFile(dir=folder) as file:
                os.posix_fallocate(file.fileno(), 0, size)
                return _ScratchShelf(mmap.mmap(file.fileno(), size))
        reason = "too little is free"
    except OSError as error:
        reason = str(error)
    _log.warning("no temporary file of %d bytes in %s (%s): the check holds all rows in memory", size, folder, reason)
    return None
