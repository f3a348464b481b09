"""Stored account rows, read where LMDB has them in the address space (node/ledger/rows.py). The system's page cache
keeps what is used and gives the rest back; a row costs no transaction and no call into LMDB.

An address stays good without a transaction because a large value has pages of its own, which LMDB neither moves nor
uses again until that very value is replaced. Only a checkpoint replaces one, and it keeps a read transaction of the
time before open until it has noted the new addresses (ledger_db.py). A small value shares a page that may move, so it
is copied: that is the last chunk at most.
"""

from __future__ import annotations

import contextlib
import mmap
from collections.abc import Callable
from pathlib import Path
from typing import Any, NoReturn

import numpy as np
from numba.core import types

from node.ledger.compiled import njit, unlocked
from node.ledger.history import BrokenHistoryError, Int64s
from node.ledger.row_kernels import ROW_BYTES, address_of, is_shelved
from node.ledger.row_memory import reserved
from node.ledger.rows import ROWS_MAX, Int32s
from node.storage.books import row_chunks
from node.storage.disk.files import write_durably

REBUILD_MARK = "rebuild-rows"  # a file in the ledger's folder
OWN_PAGES_FROM_BYTES = 32 << 10  # LMDB's largest page
SAMPLED_EVERY = 16  # rows, behind the first so many: asking whether a page is in memory costs more than its row
_PAGE_BYTES, _WILL_NEED = mmap.PAGESIZE, mmap.MADV_WILLNEED
_mincore: Any = types.ExternalFunction("mincore", types.intc(types.intp, types.intp, types.intp))
_madvise: Any = types.ExternalFunction("madvise", types.intc(types.intp, types.intp, types.intc))


class StaleRowError(BrokenHistoryError):
    """A stored row has a valid checksum but is not the version that was written last, as after a lost write."""


@njit
def _some_are_on_disk(places: Any, addresses: Any, chunk_rows: int, numbers: Any, answer: Any) -> bool:
    shelved = 0
    for i in range(numbers.shape[0]):
        if is_shelved(places, numbers[i]):
            if shelved < SAMPLED_EVERY or shelved % SAMPLED_EVERY == 0:
                page = address_of(addresses, chunk_rows, numbers[i]) & -_PAGE_BYTES
                if _mincore(page, 1, np.intp(answer.ctypes.data)) == 0 and not answer[0] & 1:
                    return True
            shelved += 1
    return False


@unlocked
def _read_ahead(places: Any, addresses: Any, chunk_rows: int, numbers: Any) -> None:
    """Only advice: it does no harm if another thread has moved a row meanwhile."""
    for i in range(numbers.shape[0]):
        if is_shelved(places, numbers[i]):
            address = address_of(addresses, chunk_rows, numbers[i])
            _madvise(address & -_PAGE_BYTES, address % _PAGE_BYTES + ROW_BYTES, _WILL_NEED)


@unlocked
def _read_whole(addresses: Any, size: int) -> None:
    for i in range(addresses.shape[0]):
        _madvise(addresses[i] & -_PAGE_BYTES, addresses[i] % _PAGE_BYTES + size, _WILL_NEED)


class MappedShelf:
    """Rows in a file that is mapped into memory."""

    chunk_rows: int
    addresses: Int64s

    def ask_for(self, places: Int32s, numbers: Int64s) -> None:
        """Where the page cache lacks some, the disk is asked for all at once, and for their pages alone. Otherwise each
        row would wait for its own read, and for the system's read-ahead around it."""
        if _some_are_on_disk(places, self.addresses, self.chunk_rows, numbers, np.zeros(1, np.uint8)):
            _read_ahead(places, self.addresses, self.chunk_rows, numbers)


class ChunkShelf(MappedShelf):
    """`check` reads a chunk under its checksum, and raises DamagedDataError. A stale row is recorded in `folder`, if
    one is given, so that the next start rebuilds the rows."""

    def __init__(self, check: Callable[[int], object], folder: Path | None = None) -> None:
        self.stale: StaleRowError | None = None
        self._folder = folder
        self.chunk_rows = row_chunks.CHUNK_ROWS
        self.addresses = reserved((row_chunks.chunks_of(ROWS_MAX),), np.int64)
        self._check = check
        self._copies: dict[int, Int64s] = {}
        self._chunks = 0
        self._is_closed = False

    def note(self, chunk: int, body: Any) -> Int64s:
        """This is where a chunk lies from now on. Returns its rows."""
        is_in_map = isinstance(body, memoryview) and len(body) >= OWN_PAGES_FROM_BYTES
        rows = row_chunks.rows_in(body if is_in_map else bytes(body))
        self.addresses[chunk] = rows.ctypes.data  # before a former copy is freed: other threads are reading
        self._chunks = max(self._chunks, chunk + 1)
        if is_in_map:
            self._copies.pop(chunk, None)
        else:
            self._copies[chunk] = rows
        return rows

    def ask_for_chunks(self, chunks: Int64s) -> None:
        """A checkpoint is about to read them."""
        _read_whole(self.addresses[chunks], self.chunk_rows * ROW_BYTES)

    def close(self) -> None:
        """Before the map goes: a late reader gets an error instead of ending the process."""
        self._is_closed = True
        for chunk in range(self._chunks):
            if chunk not in self._copies:
                self.addresses[chunk] = 0

    def complain(self, number: int) -> NoReturn:
        """Only a wrong checksum is damage, for which a node sets its data aside."""
        self._check(number // self.chunk_rows)
        if self._is_closed:
            raise BrokenHistoryError(f"the row of account {number} cannot be read, because the ledger is closed")
        error = StaleRowError(f"the stored row of account {number} is not what was written, under a right checksum")
        if self._folder is not None and self.stale is None:
            with contextlib.suppress(OSError):  # The next start also compares the state digest.
                write_durably(self._folder / REBUILD_MARK, str(error).encode())
            self.stale = error
        raise error


def use_kernels() -> None:
    """For the warm-up: a small ledger is never on the disk alone."""
    places, nothing = np.zeros(1, np.int32), np.zeros(0, np.int64)
    _some_are_on_disk(places, nothing, 1, nothing, np.zeros(1, np.uint8))
    _read_ahead(places, nothing, 1, nothing)
