"""A backup holds all that a node has, or is none; and what is wrong with it is said before LMDB opens it."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from kibubu_shared.process.restic import BackupError
from node.storage.backup import restore, take
from node.storage.books.ledger_db import ForeignDataError, read_copy
from node.storage.data_folder import open_data_folder
from node.storage.disk.checksums import DamagedDataError
from node.storage.disk.host import FolderInUseError, own_folder
from node.storage.manifest import check_backup
from node.storage.snapshot_files import SnapshotError
from tests.storage.kept import Kept, config

ROOT = Path(__file__).resolve().parents[2]


@pytest.fixture
def node(tmp_path: Path) -> Kept:
    """Its last entry is in the journal alone."""
    node = Kept(tmp_path / "n1")
    node.people()
    node.store.checkpoint(wait=True)
    node.account("msisdn", "254700000099")
    node.log.sync()
    return node


@pytest.fixture
def backup(node: Kept, tmp_path: Path) -> Path:
    node.die()
    take(tmp_path / "n1", tmp_path / "backup", config())
    return tmp_path / "backup"


def files_of(folder: Path) -> dict[Path, tuple[int, int, bytes]]:
    files = [path for path in folder.rglob("*") if path.is_file()]
    return {path: (path.stat().st_ino, path.stat().st_mtime_ns, path.read_bytes()) for path in files}


def test_of_a_stopped_node_the_journal_counts_as_well(node: Kept, tmp_path: Path) -> None:
    position, accounts = node.store.applied_position, node.store.accounts_total
    columns = node.store.columns[: accounts + 1].copy()
    node.die()
    before = files_of(tmp_path / "n1")
    taken = take(tmp_path / "n1", tmp_path / "backup", config(), cluster_position=position + 1_000)
    assert files_of(tmp_path / "n1") == before  # its disk may be read-only by now
    assert taken == check_backup(tmp_path / "backup")
    assert (taken.cluster, taken.node, taken.position) == ("test", "n1", position)
    assert str(taken).endswith(f"position {position}, 2026-11-24 06:00:00 UTC, 1,000 entries behind the cluster")
    begun, states = None, set()
    for node_id in ("n1", "n2", "n3"):
        begun = restore(tmp_path / "backup", tmp_path / "new" / node_id, config(node_id), begun)
        data = open_data_folder(tmp_path / "new" / node_id, config(node_id), alone=False)
        assert (data.log.base_index, data.log.last_index) == (begun.position, begun.position)
        assert data.log.member.voter
        assert (data.store.generation, data.store.generation.behind) == (begun, position)
        assert (data.store.columns[: accounts + 1] == columns).all()
        states.add((data.store.applied_position, data.store.state_hash(), data.store.chain_hash))
        assert data.store.verify().problems == []
        data.store.close()
        data.log.close()
    assert len(states) == 1


def test_a_backup_keeps_the_operators_time_zone(tmp_path: Path, as_operator) -> None:
    as_operator(country="SN")
    node = Kept(tmp_path / "n1")
    node.account("msisdn", "221770000001", ledger=952)
    node.store.checkpoint(wait=True)
    node.log.sync()
    node.die()
    as_operator()
    with pytest.raises(ForeignDataError, match="must stay at UTC,"):
        take(tmp_path / "n1", tmp_path / "refused", config())
    as_operator(country="SN")
    take(tmp_path / "n1", tmp_path / "backup", config())
    as_operator()
    with pytest.raises(ForeignDataError, match="must stay at UTC,"):
        restore(tmp_path / "backup", tmp_path / "new", config(), None)
    as_operator(country="SN")
    restore(tmp_path / "backup", tmp_path / "new", config(), None)


def test_of_a_running_node_it_is_the_last_checkpoint(node: Kept, tmp_path: Path) -> None:
    script = (
        "import sys; from pathlib import Path; from node.storage.backup import take; "
        "from tests.storage.kept import config; print(take(Path(sys.argv[1]), Path(sys.argv[2]), config()).position)"
    )  # another process, as it is in life; LMDB wants that, too
    done = subprocess.run(
        [sys.executable, "-c", script, tmp_path / "n1", tmp_path / "backup"],
        env={**os.environ, "PYTHONPATH": f"{ROOT}:{ROOT / 'proto/gen'}"}, capture_output=True, text=True, check=True,
    )  # fmt: skip
    assert int(done.stdout) == node.store.durable_position
    assert sorted(path.name for path in (tmp_path / "backup").iterdir()) == ["data.mdb", "manifest.json"]
    node.account("msisdn", "254700000100")
    node.store.checkpoint(wait=True)  # undisturbed


def test_nothing_is_written_over(backup: Path, tmp_path: Path) -> None:
    with pytest.raises(BackupError, match="already exists"):
        take(tmp_path / "n1", backup, config())
    with pytest.raises(BackupError, match="already contains a node's data"):
        restore(backup, tmp_path / "n1", config())
    with pytest.raises(BackupError, match="holds no ledger"):
        take(tmp_path / "n2", tmp_path / "other", config())
    with pytest.raises(BackupError, match="holds no backup"):
        restore(tmp_path / "other", tmp_path / "n2", config())


def test_a_backup_that_breaks_off_is_none(node: Kept, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    node.die()
    target, partial = tmp_path / "backup", tmp_path / "backup.partial"
    with monkeypatch.context() as patched:
        patched.setattr("node.storage.backup.write_manifest", lambda *_: os.close(-1))
        with pytest.raises(OSError, match="Bad file descriptor"):
            take(tmp_path / "n1", target, config())
        patched.setattr("node.storage.backup.check_room", no_room)
        with pytest.raises(SnapshotError, match="no room"):
            take(tmp_path / "n1", target, config())
    assert not target.exists()
    assert not partial.exists()
    (partial / "journal").mkdir(parents=True)  # what a killed one has left
    (partial / "data.mdb").write_bytes(b"half")
    with pytest.raises(BackupError, match="broke off"):
        restore(partial, tmp_path / "n2", config("n2"))
    take(tmp_path / "n1", target, config())
    assert not partial.exists()


def no_room(folder: Path, _: int) -> None:
    raise SnapshotError(f"{folder} has no room")


@pytest.mark.parametrize("release", ["this one", "0.1.0"])
def test_half_a_copy_is_refused(backup: Path, tmp_path: Path, release: str) -> None:
    if release == "0.1.0":
        (backup / "manifest.json").unlink()
        assert check_backup(backup).position == read_copy(backup)[2].position  # as a whole it is good
    size = (backup / "data.mdb").stat().st_size
    for kept in (size // 4_096 // 2 * 4_096, 4_096, 0):
        os.truncate(backup / "data.mdb", kept)
        with pytest.raises(BackupError, match="was not copied whole"):
            restore(backup, tmp_path / "n2", config("n2"))
    assert not (tmp_path / "n2").exists()


def test_a_damaged_backup_is_not_restored(backup: Path, tmp_path: Path) -> None:
    path = backup / "data.mdb"
    damaged = path.read_bytes().replace(b"254700000099", b"254700000098")
    assert damaged != path.read_bytes()
    path.write_bytes(damaged)
    with pytest.raises(BackupError, match="its digest is not the one"):
        restore(backup, tmp_path / "n2", config("n2"))
    (backup / "manifest.json").write_text('{"format": 1')
    with pytest.raises(BackupError, match="cannot be read"):
        check_backup(backup)
    (backup / "manifest.json").unlink()  # as release 0.1.0 took it
    with pytest.raises(DamagedDataError):
        restore(backup, tmp_path / "n2", config("n2"))
    assert not (tmp_path / "n2").exists()


def test_two_backups_of_a_stopped_node_at_once_are_both_whole(
    node: Kept, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first one's lock keeps the node from starting, and must not pass for the node's own."""
    position = node.store.applied_position
    node.die()
    before = files_of(tmp_path / "n1")

    def meanwhile(*_: object) -> None:
        monkeypatch.undo()
        take(tmp_path / "n1", tmp_path / "second", config())
        with pytest.raises(FolderInUseError):
            own_folder(tmp_path / "n1" / "raft")

    monkeypatch.setattr("node.storage.backup.check_room", meanwhile)
    take(tmp_path / "n1", tmp_path / "first", config())
    assert [check_backup(tmp_path / name).position for name in ("first", "second")] == [position, position]
    assert files_of(tmp_path / "n1") == before


def test_no_backup_appears_if_clearing_its_pages_has_changed_a_value(node: Kept, tmp_path: Path, monkeypatch) -> None:
    def clear_too_much(path: Path, page_bytes: int) -> None:
        path.write_bytes(path.read_bytes().replace(b"254700000099", b"25470000009\0"))

    node.store.checkpoint(wait=True)
    node.die()
    monkeypatch.setattr("node.storage.books.ledger_db.clear_slack", clear_too_much)
    with pytest.raises(DamagedDataError):
        take(tmp_path / "n1", tmp_path / "backup", config())
    assert not list(tmp_path.glob("backup*"))
