"""Backups, restores and archive moves sync their data before each step that relies on it, and before they return."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from node.backups import restoring
from node.storage import snapshot_files
from node.storage.archive.copies import unpack_archive
from node.storage.backup import restore, take
from node.storage.books.ledger_db import LedgerDb
from node.storage.data_folder import NEW_CLUSTER, RESTORING, open_data_folder
from node.storage.manifest import LedgerEnd, write_mark
from node.storage.snapshot_files import SnapshotFiles, install_if_marked
from tests.service.one_node import OneNode
from tests.storage.archive.moved import move, three_days
from tests.storage.durability import Durability
from tests.storage.kept import config
from tests.storage.test_snapshot_files import completed, made, nothing, transfer


@pytest.fixture
def node(tmp_path: Path) -> Iterator[OneNode]:
    made = OneNode(tmp_path / "n1" / "ledger")
    three_days(made)
    with closing(made.store):
        yield made


@pytest.fixture
def disk(node: OneNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Durability]:
    with ExitStack() as cleanup:
        yield Durability(monkeypatch, cleanup)


def stop(node: OneNode, disk: Durability, root: Path, *, with_archive: bool = True) -> None:
    if with_archive:
        move(node.store)
    node.store.close()
    disk.sync_all(root)


def check_renames(disk: Durability) -> list[list[Path]]:
    """A rename publishes a file or folder, so all of its content must be durable by then."""
    return disk.before(Path, "rename", lambda source, _: disk.unsynced_under(source))


def assert_all_synced(results: list[list[Path]]) -> None:
    assert results
    assert [path for paths in results for path in paths] == []


@pytest.mark.parametrize("with_archive", [False, True])
def test_backup_is_durable_before_it_gets_its_name_and_when_it_returns(
    node: OneNode, disk: Durability, tmp_path: Path, with_archive: bool
) -> None:
    stop(node, disk, tmp_path, with_archive=with_archive)
    renames = check_renames(disk)
    take(tmp_path / "n1", tmp_path / "new" / "folders" / "backup", config())
    assert_all_synced(renames)
    assert disk.unsynced_under(tmp_path) == []


def test_mark_of_the_last_backup_is_durable(disk: Durability, tmp_path: Path) -> None:
    write_mark(tmp_path / "last-backup", LedgerEnd(1, 2))
    assert disk.unsynced(tmp_path, tmp_path / "last-backup") == []


@pytest.mark.parametrize("with_archive", [False, True])
def test_restore_is_durable_before_it_counts_and_when_it_returns(
    node: OneNode, disk: Durability, tmp_path: Path, with_archive: bool
) -> None:
    stop(node, disk, tmp_path, with_archive=with_archive)
    take(tmp_path / "n1", tmp_path / "backup", config())
    renames = check_renames(disk)
    restore(tmp_path / "backup", tmp_path / "new" / "folders" / "n2", config("n2"))
    assert_all_synced(renames)
    assert disk.unsynced_under(tmp_path) == []


def test_restored_node_gets_its_initial_vote_only_once(node: OneNode, disk: Durability, tmp_path: Path) -> None:
    stop(node, disk, tmp_path)
    take(tmp_path / "n1", tmp_path / "backup", config())
    restore(tmp_path / "backup", tmp_path / "n2", config("n2"))
    data = open_data_folder(tmp_path / "n2", config("n2"), alone=False)
    with closing(data.log), closing(data.store):
        assert not (tmp_path / "n2" / "snapshots" / NEW_CLUSTER).exists()
        assert disk.unsynced(tmp_path / "n2" / "snapshots") == []


def test_old_data_is_moved_aside_only_while_the_node_cannot_start(disk: Durability, tmp_path: Path) -> None:
    folder = tmp_path / "host"
    prepared = folder / restoring.PREPARED
    for path in (folder / "ledger", prepared / "snapshots"):
        path.mkdir(parents=True)
    disk.sync_all(tmp_path)
    renames = disk.before(Path, "rename", lambda *_: disk.unsynced(folder))
    unblocking = disk.before(shutil, "rmtree", lambda _: disk.unsynced(folder) + disk.unsynced_under(aside.parent))
    aside = folder / restoring.BEFORE / "1"
    assert restoring._swap_in(prepared, folder) == aside
    assert renames[0] == []
    assert_all_synced(unblocking)
    assert not (folder / RESTORING).exists()
    assert disk.unsynced(folder) == []


def test_archive_files_are_durable_before_the_catalog_names_them(node: OneNode, disk: Durability) -> None:
    db, renames = node.store.database, check_renames(disk)
    named = disk.before(
        LedgerDb, "add_segment", lambda *_: disk.unsynced(db.folder) + disk.unsynced_under(db.archive.folder)
    )
    move(node.store)
    assert_all_synced(renames)
    assert_all_synced(named)


def receive_snapshot(node: OneNode, folder: Path) -> None:
    move(node.store)
    with (
        closing(SnapshotFiles(folder.parent.parent / "sender", node.store.database.image)) as sender,
        closing(SnapshotFiles(folder, nothing)) as receiver,
    ):
        info = made(sender)
        transfer(sender, receiver, info)
        assert completed(receiver, info)


def test_received_snapshot_is_durable_before_it_is_marked(node: OneNode, disk: Durability, tmp_path: Path) -> None:
    marks = disk.before(snapshot_files, "mark_to_install", lambda folder, *_: disk.unsynced_under(folder))
    receive_snapshot(node, tmp_path / "n2" / "snapshots")
    assert_all_synced(marks)
    assert disk.unsynced_under(tmp_path / "n2" / "snapshots") == []


def test_unpacked_archive_is_durable(node: OneNode, disk: Durability, tmp_path: Path) -> None:
    incoming = tmp_path / "n2" / "snapshots" / "incoming"
    receive_snapshot(node, incoming.parent)
    unpack_archive(incoming / "data.mdb")
    assert list((incoming / "archive").iterdir())
    assert disk.unsynced_under(incoming) == []


def test_installed_ledger_is_in_place_before_the_log_follows(node: OneNode, disk: Durability, tmp_path: Path) -> None:
    folder = tmp_path / "n2"
    snapshots, ledger = folder / "snapshots", folder / "ledger"
    receive_snapshot(node, snapshots)
    log = SimpleNamespace(install=lambda *_: None)
    installs = disk.before(log, "install", lambda *_: disk.unsynced(folder, snapshots, ledger))
    assert install_if_marked(snapshots, ledger, log, lambda path, _: (path / "lock.mdb").touch())
    assert_all_synced(installs)
    assert disk.unsynced(snapshots) == []
