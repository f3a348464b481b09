"""Implements the row store, which reads stored account rows directly from LMDB's memory map (see node/ledger/rows.py).

The page cache keeps the rows that are in use, and reading a row needs no transaction and no call into LMDB.

An address stays valid without a transaction because a large value has its own pages, which LMDB neither moves nor
reuses until that value is replaced. Only a checkpoint replaces one, and it keeps an earlier read transaction open until
it has recorded the new addresses (see ledger_db.py). A small value shares a page that can move, so it is copied. Only
the last chunk can be that small.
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
from node.ledger.row_kernels import ROW_BYTES, address_of, is_stored_only
from node.ledger.rows import ROWS_MAX, Int32s, reserved_memory
from node.storage.books import row_chunks
from node.storage.disk.files import write_durably

REBUILD_MARK = "rebuild-rows"  # a marker file in the ledger's folder
OWN_PAGES_FROM_BYTES = 32 << 10  # LMDB's largest page size
SAMPLED_EVERY = 16  # after this many rows, sample only every so many: the check costs more than a row
_PAGE_BYTES, _WILL_NEED = mmap.PAGESIZE, mmap.MADV_WILLNEED
_mincore: Any = types.ExternalFunction("mincore", types.intc(types.intp, types.intp, types.intp))
_madvise: Any = types.ExternalFunction("madvise", types.intc(types.intp, types.intp, types.intc))


class StaleRowError(BrokenHistoryError):
    """A stored row has a valid checksum but is not the version that was written last, as after a lost write."""


@njit
def _some_are_on_disk(places: Any, addresses: Any, chunk_rows: int, numbers: Any, answer: Any) -> bool:
    stored = 0
    for i in range(numbers.shape[0]):
        if is_stored_only(places, numbers[i]):
            if stored < SAMPLED_EVERY or stored % SAMPLED_EVERY == 0:
                page = address_of(addresses, chunk_rows, numbers[i]) & -_PAGE_BYTES
                if _mincore(page, 1, np.intp(answer.ctypes.data)) == 0 and not answer[0] & 1:
                    return True
            stored += 1
    return False


@unlocked
def _read_ahead(places: Any, addresses: Any, chunk_rows: int, numbers: Any) -> None:
    """Ask the system to prefetch these rows. This is only advice, so it is harmless if a row has moved meanwhile."""
    for i in range(numbers.shape[0]):
        if is_stored_only(places, numbers[i]):
            address = address_of(addresses, chunk_rows, numbers[i])
            _madvise(address & -_PAGE_BYTES, address % _PAGE_BYTES + ROW_BYTES, _WILL_NEED)


@unlocked
def _read_whole(addresses: Any, size: int) -> None:
    for i in range(addresses.shape[0]):
        _madvise(addresses[i] & -_PAGE_BYTES, addresses[i] % _PAGE_BYTES + size, _WILL_NEED)


class MappedRowStore:
    """A row store in a memory-mapped file."""

    chunk_rows: int
    addresses: Int64s

    def ask_for(self, places: Int32s, numbers: Int64s) -> None:
        """Prefetch exactly the pages of these rows, all at once, if any seem to be missing from the page cache.

        Otherwise each row would wait for its own disk read, and for the system's read-ahead around it.
        """
        if _some_are_on_disk(places, self.addresses, self.chunk_rows, numbers, np.zeros(1, np.uint8)):
            _read_ahead(places, self.addresses, self.chunk_rows, numbers)


class ChunkRowStore(MappedRowStore):
    """The row store over the chunks in LMDB.

    `check` verifies a chunk's checksum and raises DamagedDataError. If `folder` is given, a stale row is recorded
    there, so that the next start rebuilds the rows.
    """

    def __init__(self, check: Callable[[int], object], folder: Path | None = None) -> None:
        self.stale: StaleRowError | None = None
        self._folder = folder
        self.chunk_rows = row_chunks.CHUNK_ROWS
        self.addresses = reserved_memory((row_chunks.chunks_of(ROWS_MAX),), np.int64)
        self._check = check
        self._copies: dict[int, Int64s] = {}
        self._chunks = 0
        self._is_closed = False

    def note(self, chunk: int, body: Any) -> Int64s:
        """Record a chunk's new location in memory, and return its rows."""
        is_in_map = isinstance(body, memoryview) and len(body) >= OWN_PAGES_FROM_BYTES
        rows = row_chunks.rows_in(body if is_in_map else bytes(body))
        self.addresses[chunk] = rows.ctypes.data  # set before an old copy is freed, because other threads are reading
        self._chunks = max(self._chunks, chunk + 1)
        if is_in_map:
            self._copies.pop(chunk, None)
        else:
            self._copies[chunk] = rows
        return rows

    def ask_for_chunks(self, chunks: Int64s) -> None:
        """Prefetch whole chunks that a checkpoint is about to read."""
        _read_whole(self.addresses[chunks], self.chunk_rows * ROW_BYTES)

    def close(self) -> None:
        """Invalidate the addresses before LMDB unmaps them, so that a late reader gets an error instead of a crash."""
        self._is_closed = True
        for chunk in range(self._chunks):
            if chunk not in self._copies:
                self.addresses[chunk] = 0

    def complain(self, number: int) -> NoReturn:
        """Raise the right error for an account whose stored row does not match its digest.

        Only a wrong checksum counts as damage, which makes the node quarantine its data. Otherwise the row is stale.
        """
        self._check(number // self.chunk_rows)
        if self._is_closed:
            raise BrokenHistoryError(f"the row of account {number} cannot be read, because the ledger is closed")
        error = StaleRowError(
            f"the stored row of account {number} is not what was written last, although its checksum is valid"
        )
        if self._folder is not None and self.stale is None:
            with contextlib.suppress(OSError):  # The next start also compares the state digest.
                write_durably(self._folder / REBUILD_MARK, str(error).encode())
            self.stale = error
        raise error


def use_kernels() -> None:
    """Compile the prefetch kernels during warm-up, whose small ledger would never need them."""
    places, nothing = np.zeros(1, np.int32), np.zeros(0, np.int64)
    _some_are_on_disk(places, nothing, 1, nothing, np.zeros(1, np.uint8))
    _read_ahead(places, nothing, 1, nothing)
