"""Works on the pages of the ledger's database: presents a consistent image, and clears a copy's unused bytes.

The image can be read like a file, without making a copy on disk. An open read transaction prevents LMDB from
overwriting any page that it can see, so those pages are read directly from the database's file. The parts that can
change are substituted: both meta pages describe the image's transaction, and pages that were free at that point read as
zeros. Every offset therefore returns the same bytes until the image is closed. The cost is that pages freed meanwhile
are not reused, so the file grows.

The page layout is LMDB's own (MDB_page, MDB_meta, MDB_db and MDB_node in mdb.c of version 0.9).
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from node.storage.disk.files import SystemFile

Int64s = npt.NDArray[np.int64]
READ_AHEAD_BYTES = 4 << 20
PAGES_AT_ONCE = 1_024

# number, flags, and either the end of the index and the start of the nodes, or the halves of an overflow's page count
_PAGE = struct.Struct("<Q2xHHH")
_META = struct.Struct("<IIQQ48s48sQQ")  # magic, version, address, map size, free tree, main tree, last page, txn ID
_TREE = struct.Struct("<IHHQQQQQ")  # page size, flags, depth, branches, leaves, overflows, entries, root
_NODE = struct.Struct("<HHHH")  # a branch's child page, or a leaf's size and flags; then the key size
_LEAF_NODE = struct.Struct("<IHH")  # the value's size, flags and the key's size
_NUMBER = struct.Struct("<Q")
_MAGIC, _VERSION = 0xBEEFC0DE, 1
_BRANCH, _LEAF, _OVERFLOW = 0x01, 0x02, 0x04
_HAS_OWN_PAGES = 0x01  # the value is in overflow pages
_NO_ROOT = (1 << 64) - 1
_META_PAGES = 2


class UnknownPagesError(Exception):
    """The database's file does not have the LMDB page layout that this module supports."""


class _Meta(NamedTuple):
    page: bytes
    txn_id: int
    last_page: int
    free_root: int


class DatabaseImage:
    """A consistent image of the database, readable like a file.

    `bytes_at` is thread-safe, but only one thread at a time may use `read`. Call `close` when both are finished.
    """

    def __init__(self, env: Any, path: Path, databases: dict[str, Any]) -> None:
        """Capture the current state of `env`, whose folder is `path`, after waiting for any commit in progress."""
        self._databases = databases
        self._map_bytes = int(env.info()["map_size"])
        self._page_bytes = int(env.stat()["psize"])
        with env.begin(write=True):  # blocks commits while the meta pages are read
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
        """Yield the image's read transaction and the databases, like `LedgerDb.read`."""
        yield self._txn, self._databases

    def bytes_at(self, offset: int, size: int) -> bytes:
        size = max(0, min(size, self.pages_bytes - offset))
        # free pages may lie past the file's end
        data = bytearray(os.pread(self._file, size, offset).ljust(size, b"\0"))
        first, behind = offset // self._page_bytes, -(-(offset + size) // self._page_bytes)
        begin, end = np.searchsorted(self._free, [first, behind])
        for page in self._free[begin:end].tolist():
            _lay(bytes(self._page_bytes), page * self._page_bytes - offset, data)
        _lay(self._head, -offset, data)
        os.posix_fadvise(self._file, offset + size, READ_AHEAD_BYTES, os.POSIX_FADV_WILLNEED)
        return bytes(data)

    def growth(self) -> tuple[int, int]:
        """Return how many bytes the file has grown since the image was taken, and how many more it can grow."""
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
            raise UnknownPagesError(
                f"LMDB meta page {number} begins with the unsupported magic number {magic:x}, version {version}"
            )
        return _Meta(page, txn_id, last_page, _TREE.unpack(free)[-1])

    def _free_pages(self, number: int) -> Iterator[Int64s]:
        """Yield the lists of free pages in the subtree at this page.

        LMDB keys them by the transaction that freed them.
        """
        if number == _NO_ROOT:
            return
        page = self._page(number)
        own_number, flags, index_end, _ = _PAGE.unpack_from(page)
        if own_number != number or not flags & (_BRANCH | _LEAF):
            raise UnknownPagesError(f"page {number} has the page number {own_number} and flags {flags:x} in its header")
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
    """Rewrite and sync LMDB's two meta pages. Call this before LMDB opens the file.

    LMDB syncs a commit and then writes one of the meta pages. If that write failed, the page cache may show a newer
    state than the disk has. The node would then reuse pages of the older state, and find that older state after a power
    cut.
    """
    with closing(SystemFile(os.open(data, os.O_RDWR | os.O_CLOEXEC))) as file:
        head = file.read(_PAGE.size + _META.size, 0)
        if len(head) == _PAGE.size + _META.size and _META.unpack_from(head, _PAGE.size)[0] == _MAGIC:
            page_bytes = _TREE.unpack(_META.unpack_from(head, _PAGE.size)[4])[0]
            for offset in (0, page_bytes):
                file.write([file.read(len(head), offset)], offset)
            file.sync()


def _as_newest(meta: _Meta, number: int) -> bytes:
    """Return a copy of the newest meta page for use as page `number`.

    LMDB writes odd transactions to one meta page and even ones to the other, so one copy gets the previous
    transaction's ID.
    """
    page, id_at = bytearray(meta.page), _PAGE.size + _META.size - _NUMBER.size
    _NUMBER.pack_into(page, 0, number)
    _NUMBER.pack_into(page, id_at, meta.txn_id - (meta.txn_id + number) % _META_PAGES)
    return bytes(page)


def _listed(value: bytes) -> Int64s:
    """Decode a stored list of page numbers, which is its length followed by the numbers."""
    return np.frombuffer(value, "<i8", _NUMBER.unpack_from(value)[0], _NUMBER.size)


def _lay(part: bytes, at: int, data: bytearray) -> None:
    """Copy `part` into `data` at offset `at`, which may be negative, and drop whatever lies outside `data`."""
    begin, end = max(0, at), min(len(data), at + len(part))
    if begin < end:
        data[begin:end] = part[begin - at : end - at]


def clear_slack(path: Path, page_bytes: int) -> None:
    """Overwrite the unused bytes with zeros. A page that looks damaged is left for the verification to report.

    LMDB reuses page buffers without clearing them. The middle of a tree's page, and the end of a page that holds one
    large value, can therefore keep old data, such as a customer key that has since been destroyed or rewrapped. The
    layouts are those of LMDB 0.9 on a 64-bit machine. The caller must verify the copy afterwards.
    """
    number, lone_pages = _META_PAGES, set[int]()  # A copy has a leaf's overflow pages before the leaf.
    with path.open("r+b") as file:
        while True:
            start = file.seek(number * page_bytes)
            chunk, ends = memoryview(bytearray(file.read(PAGES_AT_ONCE * page_bytes))), list[tuple[int, int]]()
            if len(chunk) < page_bytes:
                return
            while (at := number * page_bytes - start) + page_bytes <= len(chunk):
                stated, flags, lower, upper = _PAGE.unpack_from(chunk, at)
                count = max(lower | upper << 16, 1) if (stated, flags) == (number, _OVERFLOW) else 1
                if (stated, flags, count) == (number, _OVERFLOW, 1):  # LMDB clears the end of a longer run itself.
                    lone_pages.add(number)
                elif stated == number and flags in (_BRANCH, _LEAF) and _PAGE.size <= lower <= upper <= page_bytes:
                    chunk[at + lower : at + upper] = bytes(upper - lower)
                    if lone_pages and flags == _LEAF:
                        ends += (one for one in _overflows(chunk[at : at + page_bytes], lower) if one[0] in lone_pages)
                        lone_pages.clear()
                number += count
            file.seek(start)
            file.write(chunk)
            for page, used_bytes in ends:
                file.seek(page * page_bytes + used_bytes)
                file.write(bytes(max(page_bytes - used_bytes, 0)))
            file.flush()
            os.fsync(file.fileno())  # One sync of the whole copy could stall a journal on the same disk.


def _overflows(leaf: memoryview, lower: int) -> Iterator[tuple[int, int]]:
    """Yield the first page and the used bytes of each value that is stored outside this leaf."""
    for at in leaf[_PAGE.size : lower & ~1].cast("H"):
        if at + _LEAF_NODE.size <= len(leaf):
            size, flags, key_bytes = _LEAF_NODE.unpack_from(leaf, at)
            if flags == _HAS_OWN_PAGES:
                yield int.from_bytes(leaf[at + _LEAF_NODE.size + key_bytes :][:8], "little"), _PAGE.size + size
