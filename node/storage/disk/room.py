"""How much room is left, on the disk, in LMDB's map and in the journal's files. A full disk is a failed sync, and a
failed sync is the end of the node: so it stops taking work before."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from enum import IntEnum
from pathlib import Path
from typing import NamedTuple

LOOK_EVERY_S = 0.5
MAP_GIB_DEFAULT = 64  # of the first release, whose configuration files name it
MAP_BYTES_MIN = 1 << 40
_GIB, _MIB = 1 << 30, 1 << 20


class Room(IntEnum):
    OK = 0
    LOW = 1  # no new work
    FULL = 2  # not even what the leader sends


class Free(NamedTuple):
    """Bytes that may still be written, under each of the three limits."""

    disk: int
    map: int
    journal: int


def map_bytes_for(folder: Path, map_gib: int) -> int:
    """How far the ledger's file may grow. The map takes only address space, so it is at least as large as the disk,
    unless `map_gib` differs from its default."""
    if map_gib != MAP_GIB_DEFAULT:
        return map_gib * _GIB
    while not folder.exists():
        folder = folder.parent
    disk = os.statvfs(folder)
    return max(-(-disk.f_blocks * disk.f_frsize // _GIB) * _GIB, MAP_BYTES_MIN)


class RoomWatch:
    """Cheap to call, from one thread; any thread may read the last result. The reserve is what a running checkpoint and
    the entries in flight may need."""

    def __init__(
        self,
        data_dir: Path,
        reserve_bytes: int,
        *,
        map_room: Callable[[], int],
        journal_room: Callable[[], int],
        reusable: Callable[[], int] = lambda: 0,
        monotonic: Callable[[], float] = time.monotonic,
    ) -> None:
        """The rooms: how many more bytes the ledger's map can take, and the journal where no new file can be made.
        `reusable`: the free pages inside the ledger's file, which `map_room` includes."""
        self._reusable = reusable
        self._data_dir, self._reserve_bytes = data_dir, reserve_bytes
        self._map_room, self._journal_room, self._monotonic = map_room, journal_room, monotonic
        self._look_at = 0.0
        self.free = Free(0, 0, 0)
        self.room, self.shortage = Room.OK, ""  # shortage: the message for refused callers
        self()

    def __call__(self) -> Room:
        now = self._monotonic()
        if now >= self._look_at:
            self._look_at = now + LOOK_EVERY_S
            self._look()
        return self.room

    def _look(self) -> None:
        # The ledger or the journal may lie on a disk of its own.
        disk = min(_free_bytes(self._data_dir), _free_bytes(self._data_dir / "ledger"))
        in_map, in_journal = self._map_room(), self._journal_room()
        self.free = Free(disk, in_map, min(in_journal, _free_bytes(self._data_dir / "raft")))
        # Reusable pages may be too scattered for a large value, and the journal cannot use them. They therefore count
        # towards only half of the reserve.
        reusable, half = self._reusable(), self._reserve_bytes // 2
        in_map -= reusable
        least = min(disk, in_map, in_journal)
        if least >= half and min(disk + reusable, in_map + reusable, in_journal) >= self._reserve_bytes:
            self.room, self.shortage = Room.OK, ""
            return
        left = f"is nearly full: {least // _MIB:,} MiB are left, storage.reserve_mib is {self._reserve_bytes // _MIB:,}"
        if least == in_map < disk:
            self.shortage = (
                f"the ledger's map {left}; the next start makes it as large as ledger.map_gib and the system's limit "
                "of address space allow"
            )
        else:
            self.shortage = f"the disk of data_dir {left}"
        self.room = Room.FULL if least < half else Room.LOW


def _free_bytes(folder: Path) -> int:
    disk = os.statvfs(folder)
    return disk.f_bavail * disk.f_frsize
