"""The ledger's database at one moment, read like a file, without a copy on the disk.

An open read transaction keeps LMDB from writing to any page that belongs to its moment, so these can be sent as they
lie in the database's own file. What may change meanwhile is replaced: the two pages that name the newest state name
this one, and pages that are free at this moment are zeros. So the same place has the same bytes until it is closed.
The price: what is freed meanwhile is not used again, and the file grows instead.

The form of a page is LMDB's own (mdb.c of 0.9: MDB_page, MDB_meta, MDB_db, MDB_node).
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from node.storage.disk.folder import SystemFile

Int64s = npt.NDArray[np.int64]
READ_AHEAD_BYTES = 4 << 20

_PAGE = struct.Struct("<QHHHH")  # number, padding, flags, where its index ends, where its nodes begin
_META = struct.Struct("<IIQQ48s48sQQ")  # magic, version, address, map's size, free pages, databases, last page, id
_TREE = struct.Struct("<IHHQQQQQ")  # size of a page, flags, depth, branches, leaves, overflows, entries, root
_NODE = struct.Struct("<HHHH")  # of a branch: the page; of a leaf: size, flags; size of the key
_NUMBER = struct.Struct("<Q")
_MAGIC, _VERSION = 0xBEEFC0DE, 1
_BRANCH, _LEAF = 0x01, 0x02
_HAS_OWN_PAGES = 0x01  # a value that does not fit
_NO_ROOT = (1 << 64) - 1
_META_PAGES = 2


class UnknownPagesError(Exception):
    """The database's file does not have the form that this module knows."""


class _Meta(NamedTuple):
    page: bytes
    txn_id: int
    last_page: int
    free_root: int


class Moment:
    """`bytes_at` from any thread, what `read` gives from one at a time; `close` when nobody does either any more."""

    def __init__(self, env: Any, path: Path, databases: dict[str, Any]) -> None:
        """`path`: the folder that `env` is of. A commit that is under way is waited for."""
        self._databases = databases
        self._map_bytes = int(env.info()["map_size"])
        self._page_bytes = int(env.stat()["psize"])
        with env.begin(write=True):  # nobody commits between the next two lines
            self._txn = env.begin(buffers=True)
            self._file = os.open(path / "data.mdb", os.O_RDONLY | os.O_CLOEXEC)
            try:
                newest = max(map(self._meta, range(_META_PAGES)), key=lambda meta: meta.txn_id)
                free = [np.zeros(0, np.int64), *self._free_pages(newest.free_root)]
            except BaseException:
                self.close()
                raise
        self.size = self.pages_bytes = (newest.last_page + 1) * self._page_bytes
        # A checkpoint that was killed before its commit may have left the file longer than its pages.
        self._first_bytes = max(self.pages_bytes, os.fstat(self._file).st_size)
        self._head = b"".join(_as_newest(newest, number) for number in range(_META_PAGES))
        self._free: Int64s = np.sort(np.concatenate(free))

    @contextmanager
    def read(self) -> Iterator[tuple[Any, dict[str, Any]]]:
        """As LedgerDb.read, always of this moment."""
        yield self._txn, self._databases

    def bytes_at(self, offset: int, size: int) -> bytes:
        size = max(0, min(size, self.pages_bytes - offset))
        data = bytearray(os.pread(self._file, size, offset).ljust(size, b"\0"))  # free pages may be behind its end
        first, behind = offset // self._page_bytes, -(-(offset + size) // self._page_bytes)
        begin, end = np.searchsorted(self._free, [first, behind])
        for page in self._free[begin:end].tolist():
            _lay(bytes(self._page_bytes), page * self._page_bytes - offset, data)
        _lay(self._head, -offset, data)
        os.posix_fadvise(self._file, offset + size, READ_AHEAD_BYTES, os.POSIX_FADV_WILLNEED)
        return bytes(data)

    def growth(self) -> tuple[int, int]:
        """By how many bytes the database has grown since, and by how many more it may."""
        size = os.fstat(self._file).st_size
        return size - self._first_bytes, self._map_bytes - size

    def close(self) -> None:
        self._txn.abort()
        os.close(self._file)

    def _page(self, number: int, size: int = 0) -> bytes:
        return os.pread(self._file, size or self._page_bytes, number * self._page_bytes)

    def _meta(self, number: int) -> _Meta:
        page = self._page(number)
        magic, version, _, _, free, _, last_page, txn_id = _META.unpack_from(page, _PAGE.size)
        if (magic, version) != (_MAGIC, _VERSION):
            raise UnknownPagesError(f"page {number} begins with {magic:x}, version {version}")
        return _Meta(page, txn_id, last_page, _TREE.unpack(free)[-1])

    def _free_pages(self, number: int) -> Iterator[Int64s]:
        """The lists in the tree under this page: its keys are transactions, its values what each has freed."""
        if number == _NO_ROOT:
            return
        page = self._page(number)
        own_number, _, flags, index_end, _ = _PAGE.unpack_from(page)
        if own_number != number or not flags & (_BRANCH | _LEAF):
            raise UnknownPagesError(f"page {number} says that it is {own_number}, of kind {flags:x}")
        for (at,) in struct.iter_unpack("<H", page[_PAGE.size : index_end]):
            low, high, rest, key_bytes = _NODE.unpack_from(page, at)
            value = page[at + _NODE.size + key_bytes :]
            if flags & _BRANCH:
                yield from self._free_pages(low | high << 16 | rest << 32)
            elif rest & _HAS_OWN_PAGES:
                yield _listed(self._page(_NUMBER.unpack_from(value)[0], _PAGE.size + (low | high << 16))[_PAGE.size :])
            else:
                yield _listed(value)


def write_newest_again(data: Path) -> None:
    """Call before LMDB opens this file. LMDB syncs a commit and then writes one of two meta pages. If that write
    failed, the page cache may show a newer state than the disk has: the node would reuse pages of the older state, and
    find that older state after a power cut. So the cached meta pages are written and synced first."""
    file = SystemFile(os.open(data, os.O_RDWR | os.O_CLOEXEC))
    try:
        head = file.read(_PAGE.size + _META.size, 0)
        if len(head) == _PAGE.size + _META.size and _META.unpack_from(head, _PAGE.size)[0] == _MAGIC:
            page_bytes = _TREE.unpack(_META.unpack_from(head, _PAGE.size)[4])[0]
            for offset in (0, page_bytes):
                file.write([file.read(len(head), offset)], offset)
            file.sync()
    finally:
        file.close()


def _as_newest(meta: _Meta, number: int) -> bytes:
    """LMDB writes odd transactions to one page, even ones to the other: the second page says what the first one says,
    as of the transaction before."""
    page, id_at = bytearray(meta.page), _PAGE.size + _META.size - _NUMBER.size
    _NUMBER.pack_into(page, 0, number)
    _NUMBER.pack_into(page, id_at, meta.txn_id - (meta.txn_id + number) % _META_PAGES)
    return bytes(page)


def _listed(value: bytes) -> Int64s:
    """A stored list of page numbers: its length, then the numbers."""
    return np.frombuffer(value, "<i8", _NUMBER.unpack_from(value)[0], _NUMBER.size)


def _lay(part: bytes, at: int, data: bytearray) -> None:
    """What of `part` falls into `data`, when it begins there; `at` may be before its beginning."""
    begin, end = max(0, at), min(len(data), at + len(part))
    if begin < end:
        data[begin:end] = part[begin - at : end - at]
