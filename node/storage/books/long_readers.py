"""Limits the file growth that a long LMDB read transaction, such as that of `verify` or a backup, can cause.

LMDB cannot reuse a page that was freed after the oldest open read transaction began. The file grows instead, and it
never shrinks. Checkpoints therefore write fewer rows and defer merges of the ID index while such a reader exists, and
the reader is cancelled before the growth reaches the node's reserve.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import Any

from node.storage.disk.host import free_bytes

CHECK_EVERY_S = 0.2


class ReaderCancelledError(OSError):
    """A long read was cancelled to keep the ledger's file from filling the disk. The ledger is not damaged."""


def check_growth(grown_bytes: int, free: int, reserve_bytes: int) -> None:
    """Raise ReaderCancelledError once a reader has used up half of the space that was free above the reserve."""
    if grown_bytes > max(free - reserve_bytes, 0):
        raise ReaderCancelledError(
            f"the read of the ledger was cancelled: the ledger's file has grown by {grown_bytes >> 20:,} MiB during "
            f"the read, {free >> 20:,} MiB are free, and storage.reserve_mib is {reserve_bytes >> 20:,}. Free some "
            "disk space, or try again when there are fewer payments"
        )


class GrowthGuard:
    """A check on how much the ledger's file has grown since a read began. It also works outside the node's process."""

    def __init__(self, folder: Path, map_bytes: int, reserve_bytes: int) -> None:
        self._file, self._map_bytes, self._reserve_bytes = folder / "data.mdb", map_bytes, reserve_bytes
        self._first_size = self._file.stat().st_size

    def check(self) -> None:
        """Raise ReaderCancelledError if the file has grown so much that the read must end."""
        size = self._file.stat().st_size
        if size > self._first_size:
            free = min(free_bytes(self._file), self._map_bytes - size)
            check_growth(size - self._first_size, free, self._reserve_bytes)


def oldest_reader_lag(env: Any) -> int:
    """Return the number of commits since the oldest open read transaction of any process began."""
    env.reader_check()  # A killed process, such as a cancelled verification, leaves its transaction in the list.
    # LMDB lists one reader on each line: process, thread, and transaction ID or "-".
    began = [int(fields[-1]) for fields in map(str.split, env.readers().splitlines()) if fields[-1].isdigit()]
    return int(env.info()["last_txnid"]) - min(began) if began else 0


def copy_compacted(env: Any, descriptor: int, check: Callable[[], None]) -> None:
    """Write a compacted copy of the database to an open file. An exception from `check` cancels the copy."""
    with contextlib.suppress(OSError):  # Where possible, the copy must not push the ledger out of the page cache.
        fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_DIRECT)
    with ThreadPoolExecutor(1, "kibubu-copy") as pool, open(os.devnull, "rb") as read_only:  # noqa: PTH123
        copying = pool.submit(env.copyfd, descriptor, compact=True)
        try:
            while not wait([copying], CHECK_EVERY_S).done:
                check()
        except BaseException:
            os.dup2(read_only.fileno(), descriptor)  # LMDB has no call to cancel a copy, so its next write must fail.
            raise
        copying.result()
