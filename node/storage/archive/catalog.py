"""Names, writes and verifies the archive's files, and catalogues which files hold each range of entries.

Files never change, and each is small enough to fit in memory.

The catalogue is in the ledger's `meta` database. A transaction therefore finds every entry either in LMDB or in the
archive, and a ledger without an archive contains no trace of one.

The key `archive/` followed by a segment's last position (8 bytes, big-endian) maps to that segment. The key `archive`
maps to the newest segment.
"""

from __future__ import annotations

import os
from bisect import bisect_left
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import msgspec
from blake3 import blake3

from node.ledger.history import BrokenHistoryError
from node.storage.disk.checksums import add_checksum, verified_value
from node.storage.disk.files import SystemFolder, sync_path

FOLDER = "archive"  # beside the ledger's data.mdb
_NEWEST, _PREFIX = b"archive", b"archive/"

WRITING = "writing.tmp"


class ArchiveError(BrokenHistoryError):
    """An archive file is missing or damaged. The message names it.

    This does not quarantine the node's data, because somebody may have removed the same file from every node.
    """


class ArchiveFile(msgspec.Struct, frozen=True, array_like=True):
    name: str
    size: int
    digest: bytes  # BLAKE3


class Segment(msgspec.Struct, frozen=True, array_like=True):
    """A run of consecutive entries that were archived together, and its files."""

    first: int
    last: int
    first_time_ns: int
    last_time_ns: int
    chain_hash: bytes  # after the last entry
    commands_key: bytes
    files: tuple[ArchiveFile, ...]  # the first file holds the entries
    group_firsts: tuple[int, ...]  # the first position of each row group in that file
    group_digests: tuple[bytes, ...]
    files_total: int  # totals of the whole archive up to this segment
    bytes_total: int


class Catalog:
    """The archive's catalogue as one LMDB transaction sees it."""

    def __init__(self, txn: Any, meta: Any) -> None:
        self._txn, self._meta = txn, meta

    def newest(self) -> Segment | None:
        value = self._txn.get(_NEWEST, db=self._meta)
        return _segment(_NEWEST, value) if value is not None else None

    def segments(self, position: int = 0) -> Iterator[Segment]:
        """Yield the segments that end at this position or later, oldest first."""
        with self._txn.cursor(self._meta) as cursor:
            found = cursor.set_range(_key(position))
            while found and bytes(cursor.key()).startswith(_PREFIX):
                yield _segment(*cursor.item())
                found = cursor.next()

    def holding(self, position: int) -> Segment | None:
        segment = next(self.segments(position), None)
        return segment if segment is not None and segment.first <= position else None

    def positions_around(self, time_ns: int, last: int) -> range:
        """Return the positions, up to `last`, among which to search for the first entry at or after `time_ns`.

        All entries before the range are earlier, and none after it is. A search therefore reads at most one file, and
        none for a recent time.
        """
        newest = self.newest()
        if newest is None or newest.last_time_ns < time_ns:
            return range(newest.last + 1 if newest is not None else 1, last + 1)
        found = bisect_left(range(newest.last), time_ns, key=lambda at: next(self.segments(at)).last_time_ns)
        segment = next(self.segments(found))
        return range(segment.first, segment.last if segment.first_time_ns < time_ns else segment.first)

    def files(self) -> list[ArchiveFile]:
        return [file for segment in self.segments() for file in segment.files]

    def add(self, segment: Segment) -> None:
        for key in (_key(segment.last), _NEWEST):
            self._txn.put(key, add_checksum(key, msgspec.msgpack.encode(segment)), db=self._meta)


def _key(position: int) -> bytes:
    return _PREFIX + position.to_bytes(8, "big")


def _segment(key: Any, value: Any) -> Segment:
    return msgspec.msgpack.decode(verified_value("meta", key, value), type=Segment)


def file_name_of(table: str, time_ns: int, first: int, last: int) -> str:
    day = datetime.fromtimestamp(time_ns // 1_000_000_000, UTC)
    return f"{table}-{day:%Y-%m-%d}-{first:015}-{last:015}.parquet"


def is_unfinished(name: str, next_position: int) -> bool:
    """Return whether a file belongs to an unfinished segment. `next_position` is the first one not yet archived."""
    return name == WRITING or (name.endswith(".parquet") and f"-{next_position:015}-" in name)


def file_names_in(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.glob("*"))


def described_file(name: str, content: bytes) -> ArchiveFile:
    return ArchiveFile(name, len(content), blake3(content).digest())


def write_file(folder: Path, name: str, content: bytes) -> None:
    """Write a file atomically and durably, and evict it from the page cache so that the next read checks the disk."""
    files = SystemFolder(folder)
    sync_path(folder.parent)
    with closing(files.create(WRITING, 0)) as file:
        file.write([content], 0)
        file.sync()
        file.forget()
    files.rename(WRITING, name)
    files.sync()


def read_file(folder: Path, file: ArchiveFile) -> bytes:
    """Return an archive file's content. Raise ArchiveError unless it matches the catalogue's size and digest."""
    path = folder / file.name
    try:
        with path.open("rb") as opened:
            content = opened.read(file.size + 1)
    except OSError as error:
        raise unusable(path, error) from error
    if described_file(file.name, content) != file:
        raise unusable(path)
    return content


def unusable(path: Path, cause: Exception | None = None) -> ArchiveError:
    if isinstance(cause, FileNotFoundError):
        return ArchiveError(f"{path} is missing")
    if isinstance(cause, OSError) and cause.errno:
        return ArchiveError(f"{path} cannot be read: {os.strerror(cause.errno)}")
    return ArchiveError(f"{path} is damaged, or is not the file that this ledger wrote")
