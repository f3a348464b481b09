"""A replaced node, a backup and a restored node all have the archive."""

from __future__ import annotations

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from kibubu_shared.process.restic import BackupError
from node.storage.archive import catalog
from node.storage.archive.catalog import ArchiveError
from node.storage.backup import restore, take
from node.storage.data_folder import open_data_folder
from node.storage.manifest import check_backup
from node.storage.snapshot_files import SnapshotFiles
from tests.service.one_node import OneNode
from tests.storage.archive.moved import ALL, assert_proven, files_of, flipped, history, move, oldest_file
from tests.storage.kept import config
from tests.storage.stores import HeldHost

PIECE_BYTES = 7_001
JOURNAL = shutil.ignore_patterns("raft")  # It is empty, and a thread is making its spare files.


def assert_starts_with(folder: Path, expected: list[bytes], archive: dict[str, bytes]) -> None:
    data = open_data_folder(folder, config("n2"), alone=False)
    with closing(data.log), closing(data.store) as store:
        assert (history(store)[: len(expected)], files_of(store)) == (expected, archive)
        assert (folder / "ledger" / "data.mdb").stat().st_size <= store.database.size_bytes()
        assert_proven(store)


def sender_of(node: OneNode, folder: Path) -> SnapshotFiles:
    held = HeldHost()
    sender = SnapshotFiles(folder, node.store.database.image, held.host())
    sender.prepare()
    held.started[0].join()
    return sender


def test_a_replaced_node_gets_it_even_if_killed_while_unpacking(node: OneNode, tmp_path: Path) -> None:
    move(node.store, ALL._replace(position=10))
    expected, archive, held = history(node.store), files_of(node.store), HeldHost()
    receiver = SnapshotFiles(tmp_path / "n2" / "snapshots", node.store.database.image, held.host())
    with closing(sender_of(node, tmp_path / "sender")) as sender:
        info = sender.newest()
        move(node.store)  # The snapshot stays that of its moment.
        for offset in range(receiver.received(info), info.size, PIECE_BYTES):
            receiver.write(info, offset, sender.read(info, offset, PIECE_BYTES))
    while receiver.complete(info, 1) is None:
        held.started[-1].join()
    write, killed = catalog.write_file, list[Path]()

    def write_between_copies(folder: Path, name: str, content: bytes) -> None:
        killed.append(shutil.copytree(tmp_path / "n2", tmp_path / f"before-{name}", ignore=JOURNAL))
        write(folder, name, content)
        killed.append(shutil.copytree(tmp_path / "n2", tmp_path / f"after-{name}", ignore=JOURNAL))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(catalog, "write_file", write_between_copies)
        assert_starts_with(tmp_path / "n2", expected, archive)
    assert len(killed) == 6
    for folder in killed:
        assert_starts_with(folder, expected, archive)


def test_damage_is_not_sent(node: OneNode, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    move(node.store)
    path = oldest_file(node.store)
    with closing(sender_of(node, tmp_path / "sender")) as sender:
        info = sender.newest()
        path.write_bytes(flipped(path.read_bytes(), 99))
        assert (sender.read(info, 0, info.size), sender.newest()) == (b"", None)
    with closing(sender_of(node, tmp_path / "sender")) as sender:
        assert sender.newest() is None
    assert caplog.text.count(f"{path} is damaged") == 2


@pytest.mark.parametrize("links", [False, True])
def test_a_backup_holds_it_or_is_none(node: OneNode, tmp_path: Path, links: bool) -> None:
    move(node.store)
    expected, archive, path = history(node.store), files_of(node.store), oldest_file(node.store)
    node.store.close()
    take(tmp_path / "n1", tmp_path / "backup", config(), is_passed_on=links)
    copy = tmp_path / "backup" / "archive" / path.name
    assert copy.samefile(path) == links
    restore(tmp_path / "backup", tmp_path / "n2", config("n2"))
    assert_starts_with(tmp_path / "n2", expected, archive)
    copy.unlink()
    with pytest.raises(BackupError, match=f"{path.name} is missing"):
        check_backup(tmp_path / "backup")
    path.write_bytes(flipped(path.read_bytes(), 99))
    with pytest.raises(ArchiveError, match=f"{path.name} is damaged"):
        take(tmp_path / "n1", tmp_path / "second", config(), is_passed_on=links)
    assert not list(tmp_path.glob("second*"))
