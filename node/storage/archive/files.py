"""Names, writes and verifies archive files. They never change, and each is small enough to fit in memory."""

from __future__ import annotations

import os
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

from blake3 import blake3

from node.storage.archive.catalog import ArchiveError, ArchiveFile
from node.storage.disk.files import sync_path
from node.storage.disk.folder import SystemFolder

WRITING = "writing.tmp"


def name_of(table: str, time_ns: int, first: int, last: int) -> str:
    day = datetime.fromtimestamp(time_ns // 1_000_000_000, UTC)
    return f"{table}-{day:%Y-%m-%d}-{first:015}-{last:015}.parquet"


def is_unfinished(name: str, next_position: int) -> bool:
    """Return whether a file belongs to an unfinished segment. `next_position` is the first one not yet archived."""
    return name == WRITING or (name.endswith(".parquet") and f"-{next_position:015}-" in name)


def names_in(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.glob("*"))


def described(name: str, content: bytes) -> ArchiveFile:
    return ArchiveFile(name, len(content), blake3(content).digest())


def write(folder: Path, name: str, content: bytes) -> None:
    """Write a file atomically and durably, and evict it from the page cache so that the next read checks the disk."""
    files = SystemFolder(folder)
    sync_path(folder.parent)
    with closing(files.create(WRITING, 0)) as file:
        file.write([content], 0)
        file.sync()
        file.forget()
    files.rename(WRITING, name)
    files.sync()


def read(folder: Path, file: ArchiveFile) -> bytes:
    """Return an archive file's content. Raise ArchiveError unless it matches the catalogue's size and digest."""
    path = folder / file.name
    try:
        with path.open("rb") as opened:
            content = opened.read(file.size + 1)
    except OSError as error:
        raise unusable(path, error) from error
    if described(file.name, content) != file:
        raise unusable(path)
    return content


def unusable(path: Path, cause: Exception | None = None) -> ArchiveError:
    if isinstance(cause, FileNotFoundError):
        return ArchiveError(f"{path} is missing")
    if isinstance(cause, OSError) and cause.errno:
        return ArchiveError(f"{path} cannot be read: {os.strerror(cause.errno)}")
    return ArchiveError(f"{path} is damaged, or is not the file that this ledger wrote")
