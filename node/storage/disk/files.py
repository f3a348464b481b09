"""Defines the file and folder interfaces of storage, and writes files so that they survive a power cut.

A write is durable once its file is synced, and a file's name once its folder is synced.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Protocol

_ZEROS = bytes(2 << 20)
_PARTS_MAX = 1_024  # the most buffers that the kernel accepts in one call
_MODE = 0o600

Bytes = bytes | bytearray | memoryview


def write_durably(path: Path, content: bytes) -> None:
    """Write a file atomically and durably."""
    temporary = path.with_name(path.name + ".tmp")
    with temporary.open("wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    temporary.rename(path)
    sync_path(path.parent)


def make_parents(path: Path) -> None:
    """Create the missing folders above a path, and make their names durable."""
    missing = [parent for parent in path.parents if not parent.exists()]
    path.parent.mkdir(parents=True, exist_ok=True)
    for folder in missing:
        sync_path(folder.parent)


def sync_path(path: Path) -> None:
    """Sync a file's content, or a folder's entries, to disk."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


class File(Protocol):
    @property
    def size(self) -> int: ...
    def read(self, size: int, offset: int) -> bytes:
        """Read `size` bytes at `offset`. The result is shorter only at the end of the file."""
        ...

    def write(self, parts: Sequence[Bytes], offset: int) -> None:
        """Write all parts consecutively, starting at `offset`."""
        ...

    def sync(self) -> None: ...
    def forget(self) -> None:
        """Drop the file's bytes from the page cache."""
        ...

    def close(self) -> None: ...


class Folder(Protocol):
    def names(self) -> list[str]: ...
    def open(self, name: str) -> File: ...
    def create(self, name: str, size: int) -> File:
        """Create a file of zeros with all of its blocks allocated. Raise OSError if the disk is full."""
        ...

    def rename(self, name: str, new_name: str) -> None:
        """Rename a file, replacing any file that already has the new name."""
        ...

    def remove(self, name: str) -> None: ...
    def sync(self) -> None: ...


def replace_file(folder: Folder, name: str, content: bytes) -> None:
    """Replace a file's content atomically and durably."""
    temporary = f"{name}.new"
    with closing(folder.create(temporary, len(content))) as file:
        file.write([content], 0)
        file.sync()
    folder.rename(temporary, name)
    folder.sync()


def content_of(folder: Folder, name: str) -> bytes:
    with closing(folder.open(name)) as file:
        return file.read(file.size, 0)


class SystemFile:
    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self.size = os.fstat(descriptor).st_size

    def read(self, size: int, offset: int) -> bytes:
        data = os.pread(self._descriptor, size, offset)
        while len(data) < min(size, self.size - offset):
            more = os.pread(self._descriptor, size - len(data), offset + len(data))
            if not more:
                break
            data += more
        return data

    def write(self, parts: Sequence[Bytes], offset: int) -> None:
        if len(parts) > _PARTS_MAX:
            parts = [b"".join(parts)]
        written = os.pwritev(self._descriptor, parts, offset)
        size = sum(map(len, parts))
        if written != size:
            self._write_rest(memoryview(b"".join(parts)), written, offset)
        self.size = max(self.size, offset + size)

    def _write_rest(self, data: memoryview, written: int, offset: int) -> None:
        """Finish a write that a signal or a kernel limit cut short. A full disk raises an error on the next attempt."""
        while written < len(data):
            more = os.pwrite(self._descriptor, data[written:], offset + written)
            if not more:
                raise OSError(errno.EIO, "a write to the disk stored zero bytes")
            written += more

    def sync(self) -> None:
        os.fdatasync(self._descriptor)

    def forget(self) -> None:
        os.posix_fadvise(self._descriptor, 0, 0, os.POSIX_FADV_DONTNEED)

    def close(self) -> None:
        os.close(self._descriptor)


class SystemFolder:
    def __init__(self, path: Path) -> None:
        """Open a folder, and create it if it is missing."""
        path.mkdir(parents=True, exist_ok=True, mode=0o700)
        self._path = path

    def names(self) -> list[str]:
        return sorted(path.name for path in self._path.iterdir())

    def open(self, name: str) -> File:
        return SystemFile(os.open(self._path / name, os.O_RDWR | os.O_CLOEXEC))

    def create(self, name: str, size: int) -> File:
        """Create a file and fill it with real zeros.

        In space that is only allocated, each first write would also need a sync of the file system's journal. The zeros
        are synced in pieces, because the Raft journal's own syncs wait behind them. They are then dropped from the page
        cache, where a small write would dirty a whole large block of them.
        """
        descriptor = os.open(self._path / name, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, _MODE)
        try:
            if size:
                os.posix_fallocate(descriptor, 0, size)
            file = SystemFile(descriptor)
            for offset in range(0, size, len(_ZEROS)):
                file.write([memoryview(_ZEROS)[: size - offset]], offset)
                if offset + len(_ZEROS) < size:
                    os.fdatasync(descriptor)
                    file.forget()  # The next piece can reuse these pages; new ones are slow on some virtual machines.
            os.fsync(descriptor)
            file.forget()
        except BaseException:
            os.close(descriptor)
            raise
        return file

    def rename(self, name: str, new_name: str) -> None:
        (self._path / name).rename(self._path / new_name)

    def remove(self, name: str) -> None:
        (self._path / name).unlink()

    def sync(self) -> None:
        sync_path(self._path)
