"""Monitors the free space on the disk, in LMDB's map and in the journal's files.

A full disk makes a sync fail, and a failed sync stops the node. The node therefore stops accepting work before that
happens.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from enum import IntEnum
from pathlib import Path
from typing import NamedTuple

POLL_EVERY_S = 0.5
MAP_GIB_DEFAULT = 64  # the first release's default, which its configuration files contain
MAP_BYTES_MIN = 1 << 40
_GIB, _MIB = 1 << 30, 1 << 20


class SpaceLevel(IntEnum):
    OK = 0
    LOW = 1  # refuses new proposals
    FULL = 2  # also refuses entries from the leader


class FreeBytes(NamedTuple):
    """The bytes that can still be written under each of the three limits."""

    disk: int
    map: int
    journal: int


def map_bytes_for(folder: Path, map_gib: int) -> int:
    """Return the maximum size of the ledger's file.

    The map uses only address space, so it is at least as large as the disk, unless `map_gib` differs from its default.
    """
    if map_gib != MAP_GIB_DEFAULT:
        return map_gib * _GIB
    while not folder.exists():
        folder = folder.parent
    disk = os.statvfs(folder)
    return max(-(-disk.f_blocks * disk.f_frsize // _GIB) * _GIB, MAP_BYTES_MIN)


class FreeSpaceMonitor:
    """A cheap, cached check of free space. Only one thread may call it, but any thread may read the last result.

    The reserve is the space that a running checkpoint and the entries in flight may need.
    """

    def __init__(
        self,
        data_dir: Path,
        reserve_bytes: int,
        *,
        map_room: Callable[[], int],
        journal_room: Callable[[], int],
        reusable: Callable[[], int] = lambda: 0,
        monotonic: Callable[[], float] = time.monotonic,  # noqa: TID251 (only the default; host.py imports this module)
    ) -> None:
        """Start monitoring.

        `map_room` returns the free bytes in the ledger's map, including the `reusable` pages inside its file.
        `journal_room` returns the journal's free bytes when no new file can be created.
        """
        self._reusable = reusable
        self._data_dir, self._reserve_bytes = data_dir, reserve_bytes
        self._map_room, self._journal_room, self._monotonic = map_room, journal_room, monotonic
        self._look_at = 0.0
        self.free = FreeBytes(0, 0, 0)
        self.room, self.shortage = SpaceLevel.OK, ""  # `shortage` is the message for refused clients
        self()

    def __call__(self) -> SpaceLevel:
        now = self._monotonic()
        if now >= self._look_at:
            self._look_at = now + POLL_EVERY_S
            self._look()
        return self.room

    def _look(self) -> None:
        # The ledger or the journal may be on a separate disk.
        disk = min(_free_bytes(self._data_dir), _free_bytes(self._data_dir / "ledger"))
        in_map, in_journal = self._map_room(), self._journal_room()
        self.free = FreeBytes(disk, in_map, min(in_journal, _free_bytes(self._data_dir / "raft")))
        # Reusable pages may be too scattered for a large value, and the journal cannot use them. They therefore count
        # towards only half of the reserve.
        reusable, half = self._reusable(), self._reserve_bytes // 2
        in_map -= reusable
        least = min(disk, in_map, in_journal)
        if least >= half and min(disk + reusable, in_map + reusable, in_journal) >= self._reserve_bytes:
            self.room, self.shortage = SpaceLevel.OK, ""
            return
        left = f"is nearly full: {least // _MIB:,} MiB are left, storage.reserve_mib is {self._reserve_bytes // _MIB:,}"
        if least == in_map < disk:
            self.shortage = (
                f"the ledger's map {left}; the next start makes it as large as ledger.map_gib and the system's limit "
                "of address space allow"
            )
        else:
            self.shortage = f"the disk of data_dir {left}"
        self.room = SpaceLevel.FULL if least < half else SpaceLevel.LOW


def _free_bytes(folder: Path) -> int:
    disk = os.statvfs(folder)
    return disk.f_bavail * disk.f_frsize
