"""Copies the archive together with its ledger: into and out of backups, and to other nodes.

In a snapshot, the archive's files follow the database's pages in one stream of bytes. Each file is verified when it is
copied, so that damage does not spread.
"""

from __future__ import annotations

import os
from bisect import bisect_right
from collections.abc import Callable
from contextlib import closing, suppress
from functools import lru_cache, partial
from itertools import accumulate
from pathlib import Path
from typing import Any

import lmdb

from node.storage.archive import catalog
from node.storage.archive.catalog import FOLDER, ArchiveFile, Catalog
from node.storage.disk.checksums import DamagedDataError
from node.storage.disk.database_image import DatabaseImage

FILES_KEPT_MAX = 4  # cached while they are sent: one for each other node


class ImageWithArchive(DatabaseImage):
    """A consistent image of the ledger followed by its archive files. `bytes_at` can raise ArchiveError."""

    def __init__(self, env: Any, path: Path, databases: dict[str, Any]) -> None:
        super().__init__(env, path, databases)
        try:
            self._files = Catalog(self._txn, databases["meta"]).files()
        except BaseException:
            self.close()
            raise
        self._starts = _starts(self.pages_bytes, self._files)
        self.size = self._starts[-1]
        self._content = lru_cache(FILES_KEPT_MAX)(partial(catalog.read_file, path / FOLDER))

    def bytes_at(self, offset: int, size: int) -> bytes:
        end = min(offset + size, self.size)
        data = super().bytes_at(offset, size) if offset < self.pages_bytes else b""
        while (at := offset + len(data)) < end:
            number = bisect_right(self._starts, at) - 1
            start = self._starts[number]
            data += self._content(self._files[number])[at - start : end - start]
        return data


def unpack_archive(data: Path) -> None:
    """Move the archive files from the end of a received snapshot into the archive folder, before LMDB writes to it.

    The last file is moved first, so that free space for one file is enough. This can be repeated after a crash.
    """
    pages_bytes, listed = _contents(data.parent)
    folder = data.parent / FOLDER
    with data.open("r+b") as stream:
        for file, start in reversed(list(zip(listed, _starts(pages_bytes, listed), strict=False))):
            content = os.pread(stream.fileno(), file.size, start)
            if catalog.described_file(file.name, content) == file:
                catalog.write_file(folder, file.name, content)
                stream.truncate(start)
                os.fsync(stream.fileno())
            elif not (folder / file.name).exists():
                raise DamagedDataError(f"the received snapshot lacks {file.name}")


def copy_archive(source: Path, copy: Path, check_room: Callable[[int], None], *, links: bool = False) -> None:
    """Copy or hard-link the archive files that a ledger copy needs from `source`. Raise ArchiveError if one is bad."""
    lacking = [file for file in _contents(copy)[1] if not (links and _link(source / FOLDER / file.name, copy / FOLDER))]
    check_room(sum(file.size for file in lacking))
    for file in lacking:
        catalog.write_file(copy / FOLDER, file.name, catalog.read_file(source / FOLDER, file))
    check_archive(copy)


def check_archive(copy: Path) -> None:
    """Verify every archive file of a ledger copy. Raise ArchiveError if one is missing or damaged."""
    for file in _contents(copy)[1]:
        catalog.read_file(copy / FOLDER, file)


def _link(path: Path, folder: Path) -> bool:
    """Hard-link a file into `folder`. Return False if the system cannot create the link."""
    folder.mkdir(mode=0o700, exist_ok=True)
    with suppress(OSError):
        (folder / path.name).hardlink_to(path)
        return True
    return False


def _starts(pages_bytes: int, listed: list[ArchiveFile]) -> list[int]:
    """Return the offset of each file in a snapshot, followed by the end of the last one."""
    return list(accumulate((file.size for file in listed), initial=pages_bytes))


def _contents(copy: Path) -> tuple[int, list[ArchiveFile]]:
    """Return the size of a closed ledger's pages, and the archive files that its catalogue lists."""
    with closing(lmdb.open(str(copy), readonly=True, lock=False, max_dbs=1)) as env:
        meta = env.open_db(b"meta", create=False)
        with env.begin() as txn:
            return int(env.info()["last_pgno"] + 1) * int(env.stat()["psize"]), Catalog(txn, meta).files()
