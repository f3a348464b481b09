"""A long read grows the ledger's file only a little, and is cancelled before the growth reaches the reserve."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from node.storage import backup
from node.storage.books import id_runs, ledger_db, long_readers
from node.storage.books.ledger_store import LedgerStore, StoreConfig
from node.storage.books.long_readers import ReaderCancelledError, check_growth, copy_compacted
from node.storage.books.row_chunks import CHUNK_ROWS
from node.storage.disk.free_space import FreeSpaceMonitor, SpaceLevel
from node.storage.snapshot_files import SnapshotFiles
from tests.ledger.building import commands_entry, create, transfer, transfers_entry
from tests.storage.stores import HeldHost, open_store, write

MIB = 1 << 20
ACCOUNTS, MAP_BYTES, RESERVE_BYTES = 16 * CHUNK_ROWS, 64 * MIB, 40 * MIB  # The rows take 1 MiB.


@pytest.fixture
def store(tmp_path: Path) -> Iterator[LedgerStore]:
    with closing(open_store(tmp_path / "ledger", map_bytes=MAP_BYTES, reserve_bytes=RESERVE_BYTES)) as store:
        write(store, commands_entry([create() for _ in range(ACCOUNTS)]))
        pay(store, 4)
        yield store


def pay(store: LedgerStore, checkpoints: int) -> None:
    """Changes a row in every chunk before each checkpoint."""
    for _ in range(checkpoints):
        first_id = store.applied_position * ACCOUNTS
        write(store, transfers_entry([transfer(first_id + n, n, n + 1, 5) for n in range(1, ACCOUNTS, CHUNK_ROWS)]))
        store.checkpoint(wait=True)


def grow(store: LedgerStore, mib: int) -> None:
    """Rewrites one value, which grows the file only while a reader is open."""
    for _ in range(mib):
        store.database.write_day([(b"filler", bytes(MIB))])


def test_checkpoints_defer_rows_during_a_long_read_and_store_them_afterwards(store: LedgerStore) -> None:
    size = store.database.size_bytes()
    with store.database.snapshot():
        pay(store, 20)
    assert store.database.size_bytes() - size < 4 * MIB
    assert store.verify().problems == []
    pay(store, 1)
    with store.database.snapshot() as snapshot:
        assert snapshot.rows_position() == store.applied_position


def test_checkpoints_defer_a_limited_number_of_merges_during_a_long_read(store: LedgerStore) -> None:
    def runs_after(checkpoints: int) -> int:
        pay(store, checkpoints)
        with store.database.read() as (txn, databases):
            return len(id_runs.load(txn, databases).runs)

    with store.database.snapshot():
        assert runs_after(11) == 15
        assert runs_after(1) == 8 + 1
    assert runs_after(1) == 1 + 2
    assert store.verify().problems == []


@pytest.mark.parametrize(
    ("grown", "free", "is_cancelled"), [(0, 0, False), (1, 100, True), (50, 150, False), (51, 150, True)]
)
def test_reader_may_use_half_of_the_space_above_the_reserve(grown: int, free: int, is_cancelled: bool) -> None:
    if is_cancelled:
        with pytest.raises(ReaderCancelledError, match=r"storage\.reserve_mib"):
            check_growth(grown, free, 100)
    else:
        check_growth(grown, free, 100)


def test_verify_is_cancelled_before_the_reserve_is_used(store: LedgerStore) -> None:
    def write_meanwhile() -> bool:
        grow(store, 4)
        return False

    with pytest.raises(ReaderCancelledError):
        store.verify(write_meanwhile)
    assert MAP_BYTES - store.database.size_bytes() >= RESERVE_BYTES
    assert store.database.reader_lag() == 0


def test_a_killed_reader_stops_counting_without_a_checkpoint(store: LedgerStore) -> None:
    script = "import lmdb, os, sys; txn = lmdb.open(sys.argv[1], readonly=True).begin(); os._exit(0)"
    subprocess.run([sys.executable, "-c", script, store.database.folder], check=True)
    grow(store, 2)
    assert store.database.reader_lag() == 0


def test_snapshot_is_cancelled_while_it_is_made(
    store: LedgerStore, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    def take() -> tuple[int, ledger_db.DatabaseImage]:
        taken = store.database.image()
        grow(store, 16)
        return taken

    held = HeldHost()
    with closing(SnapshotFiles(tmp_path / "snapshots", take, held.host(), reserve_bytes=RESERVE_BYTES)) as files:
        files.prepare()
        held.started[0].join()
        assert files.newest() is None
    assert "ReaderCancelledError" in caplog.text


def test_snapshot_is_made_on_a_nearly_full_disk_if_the_file_does_not_grow(store: LedgerStore, tmp_path: Path) -> None:
    """A checkpoint that was killed before its commit leaves the file longer than its last page."""
    os.truncate(store.database.folder / "data.mdb", store.database.size_bytes() + MIB)
    held = HeldHost()
    with closing(
        SnapshotFiles(tmp_path / "snapshots", store.database.image, held.host(), reserve_bytes=MAP_BYTES)
    ) as files:
        files.prepare()
        held.started[0].join()
        files.tidy()
        assert files.newest() is not None


def test_backup_is_cancelled_and_leaves_nothing(
    store: LedgerStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def copy_under_load(*_: object, check: Callable[[], None], **__: object) -> None:
        with store.database.snapshot():
            grow(store, 16)
            check()

    monkeypatch.setattr(backup, "copy_ledger", copy_under_load)
    config = StoreConfig("test", "n1", map_bytes=MAP_BYTES, reserve_bytes=RESERVE_BYTES)
    with pytest.raises(ReaderCancelledError):
        backup.take(tmp_path, tmp_path / "backup", config)
    assert not list(tmp_path.glob("backup*"))


def test_cancelled_copy_stops_writing(store: LedgerStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """The target is a pipe that nobody reads before the cancellation, so the copy cannot finish first."""
    grow(store, 1)
    source, target = os.pipe()
    received: list[bytes] = []
    with os.fdopen(source, "rb") as pipe:
        reader, dup2 = threading.Thread(target=lambda: received.append(pipe.read())), os.dup2
        monkeypatch.setattr(long_readers, "CHECK_EVERY_S", 0.01)
        monkeypatch.setattr(os, "dup2", lambda *descriptors: (dup2(*descriptors), reader.start()))
        monkeypatch.setattr("fcntl.fcntl", lambda *_: None)  # O_DIRECT would turn the pipe into one of packets.
        with pytest.raises(ReaderCancelledError):
            copy_compacted(store.database._env, target, lambda: check_growth(1, 0, 0))
        monkeypatch.undo()
        os.close(target)
        reader.join()
    assert len(received[0]) < sum(store.database.bytes_by_table().values())


def test_free_pages_count_as_room_unless_a_reader_holds_them(store: LedgerStore, tmp_path: Path) -> None:
    (tmp_path / "raft").mkdir()
    db = store.database

    def room() -> SpaceLevel:
        rooms = {"map_room": db.map_room, "reusable": db.reusable_bytes, "journal_room": lambda: 1 << 40}
        return FreeSpaceMonitor(tmp_path, RESERVE_BYTES, **rooms).room

    assert room() is SpaceLevel.OK
    with db.snapshot():
        grow(store, 28)
        assert room() is SpaceLevel.LOW
    assert room() is SpaceLevel.OK
    with db.snapshot():
        grow(store, 3)  # This fits into the pages that were free before.
        assert room() is SpaceLevel.OK
