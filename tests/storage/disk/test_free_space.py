"""Room ends with the disk alone, and who is refused for want of it hears what is full."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import lmdb
import pytest

from node.storage.books.ledger_store import LedgerStore, StoreConfig
from node.storage.disk import host
from node.storage.disk.free_space import MAP_BYTES_MIN, FreeBytes, FreeSpaceMonitor, SpaceLevel, map_bytes_for

GIB, MIB = 1 << 30, 1 << 20


def disk_of(monkeypatch: pytest.MonkeyPatch, size: int, free: Callable[[Path], int]) -> None:
    def statvfs(path: Path) -> SimpleNamespace:
        return SimpleNamespace(f_blocks=size // 4096, f_frsize=4096, f_bavail=free(Path(path)) // 4096)

    monkeypatch.setattr(os, "statvfs", statvfs)


def watch(folder: Path, *, map_room: int = 900 * GIB, journal_room: int = 1 << 62) -> FreeSpaceMonitor:
    return FreeSpaceMonitor(folder, 512 * MIB, map_room=lambda: map_room, journal_room=lambda: journal_room)


def test_the_ledger_s_file_may_grow_as_far_as_the_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    new = tmp_path / "not" / "made" / "yet"
    disk_of(monkeypatch, 100 * GIB, lambda _: 0)
    assert map_bytes_for(new, 64) == MAP_BYTES_MIN  # as the first release's configuration files say
    disk_of(monkeypatch, 7_000 * GIB + 4096, lambda _: 0)
    assert map_bytes_for(new, 64) == 7_001 * GIB
    assert map_bytes_for(new, 16) == 16 * GIB


def test_a_folder_made_under_a_smaller_limit_opens_larger_and_takes_no_more_of_the_disk(tmp_path: Path) -> None:
    for map_bytes in (1 << 28, MAP_BYTES_MIN, 1 << 28):
        store = LedgerStore(tmp_path, StoreConfig("test", "n1", map_bytes=map_bytes))
        assert map_bytes - GIB < store.database.map_room() < map_bytes
        store.close()
        assert (tmp_path / "data.mdb").stat().st_size < 16 * MIB  # what backups and copies see


def test_where_the_system_gives_less_address_space_it_is_taken(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    given, real_open = 40 * GIB, lmdb.open

    def narrow(path: str, **settings: int) -> object:
        if settings.get("map_size", 0) > given:
            raise lmdb.MemoryError(path)
        return real_open(path, **settings)

    monkeypatch.setattr(lmdb, "open", narrow)
    environment = host.open_environment(tmp_path, map_bytes=MAP_BYTES_MIN, max_dbs=1)
    assert environment.info()["map_size"] == 32 * GIB
    environment.close()
    given = 0
    with pytest.raises(lmdb.MemoryError):
        host.open_environment(tmp_path, map_bytes=MAP_BYTES_MIN, max_dbs=1)


def test_what_is_full_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    disk_of(monkeypatch, 100 * GIB, lambda _: 80 * GIB)
    well = watch(tmp_path)
    assert (well(), well.shortage, well.free) == (SpaceLevel.OK, "", FreeBytes(80 * GIB, 900 * GIB, 80 * GIB))
    small_map = watch(tmp_path, map_room=255 * MIB)
    assert small_map() is SpaceLevel.FULL
    assert "the ledger's map is nearly full: 255 MiB are left" in small_map.shortage
    assert "ledger.map_gib" in small_map.shortage
    disk_of(monkeypatch, 100 * GIB, lambda path: 300 * MIB if path.name == "ledger" else 80 * GIB)  # a disk of its own
    small_disk = watch(tmp_path)
    assert small_disk() is SpaceLevel.LOW
    assert small_disk.shortage == ("the disk of data_dir is nearly full: 300 MiB are left, storage.reserve_mib is 512")
    disk_of(monkeypatch, 100 * GIB, lambda _: 80 * GIB)
    assert watch(tmp_path, journal_room=0)() is SpaceLevel.FULL


@pytest.mark.parametrize(
    ("free_mib", "reusable_mib", "room"),
    [(300, 211, SpaceLevel.LOW), (300, 212, SpaceLevel.OK), (255, 9_000, SpaceLevel.FULL)],
)
def test_reusable_pages_count_towards_half_of_the_reserve(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, free_mib: int, reusable_mib: int, room: SpaceLevel
) -> None:
    disk_of(monkeypatch, 100 * GIB, lambda _: free_mib * MIB)
    rooms = {"map_room": lambda: 900 * GIB, "journal_room": lambda: 1 << 62, "reusable": lambda: reusable_mib * MIB}
    assert FreeSpaceMonitor(tmp_path, 512 * MIB, **rooms).room is room
