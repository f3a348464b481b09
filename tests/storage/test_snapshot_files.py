"""Snapshots on a real disk: a copy is the state of one checkpoint, a transfer resumes, and an install that breaks off
anywhere is completed by the next start."""

from __future__ import annotations

import hashlib
import os
import shutil
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from node.storage import snapshot_files
from node.storage.books.ledger_db import ForeignDataError
from node.storage.books.ledger_store import StoreConfig
from node.storage.damage import SET_ASIDE
from node.storage.data_folder import NEW_CLUSTER, open_data_folder
from node.storage.disk.checksums import DamagedDataError
from node.storage.disk.host import SYSTEM_HOST
from node.storage.journal.raft_log import RaftLog, RaftLogCorruptError
from node.storage.snapshot_files import AGAIN_S, SnapshotError, SnapshotFiles, SnapshotInfo, SnapshotState, check_room
from tests.service.one_node import OneNode

MAP_BYTES = 1 << 28


def config(node_id: str = "n2") -> StoreConfig:
    return StoreConfig("test", node_id, map_bytes=MAP_BYTES)


def made(files: SnapshotFiles) -> SnapshotInfo:
    files.prepare()
    while (info := files.newest()) is None:
        pass
    return info


def completed(files: SnapshotFiles, info: SnapshotInfo, term: int = 1) -> bool:
    """As the engine asks, again and again."""
    while (is_complete := files.complete(info, term)) is None:
        pass
    return is_complete


def nothing() -> tuple[int, SnapshotState]:
    raise NotImplementedError("this node sends no snapshots")


def transfer(source: SnapshotFiles, target: SnapshotFiles, info: SnapshotInfo, *, upto: int | None = None) -> int:
    offset = target.received(info)
    started = offset
    while offset < (info.size if upto is None else upto):
        data = source.read(info, offset, 50_000)
        target.write(info, offset, data)
        offset += len(data)
    return started


@pytest.fixture
def leader(tmp_path: Path) -> OneNode:
    node = OneNode(tmp_path / "leader")
    node.people()
    node.store.checkpoint(wait=True)
    return node


@pytest.fixture
def files(leader: OneNode, tmp_path: Path):
    with closing(SnapshotFiles(tmp_path / "leader-snapshots", leader.store.database.image)) as made:
        yield made


@pytest.mark.parametrize("table", ["batches", "rows", "ids", "handles"])
def test_damaged_data_is_not_sent(leader: OneNode, files: SnapshotFiles, tmp_path: Path, table: str) -> None:
    """Neither now nor later: whoever has it must rebuild from the others."""
    database = leader.store.database
    with database._env.begin(write=True, db=database._db[table]) as txn, txn.cursor() as cursor:
        assert cursor.first()
        key, value = cursor.item()
        assert txn.put(key, value[:-1] + bytes([value[-1] ^ 4]))
    for _ in range(2):
        with pytest.raises(DamagedDataError):
            made(files)
    assert not list((tmp_path / "leader-snapshots").iterdir())


def staged(files: SnapshotFiles, folder: Path, term: int = 3) -> SnapshotInfo:
    """A data folder in which a whole snapshot waits to be installed."""
    info = made(files)
    target = SnapshotFiles(folder / "snapshots", nothing)
    transfer(files, target, info)
    assert completed(target, info, term)
    return info


def test_copy_is_the_last_checkpoint_and_goes_into_a_folder_of_another_node(
    leader: OneNode, files: SnapshotFiles, tmp_path: Path
) -> None:
    durable, state_hash = leader.store.durable_position, leader.store.state_hash()
    leader.write(b"")  # behind the checkpoint
    info = staged(files, tmp_path / "n2")
    assert info.position == durable
    data = open_data_folder(tmp_path / "n2", config(), alone=False)
    assert data.installed is not None
    assert data.store.applied_position == data.log.base_index == data.log.last_index == durable
    assert data.log.last_term == data.log.term == 3
    assert data.store.state_hash() == state_hash
    assert data.store.verify().ok
    assert not data.log.member.voter
    assert not any((tmp_path / "n2" / "snapshots").iterdir())
    data.store.close()
    data.log.close()


def test_transfer_resumes_after_a_restart(files: SnapshotFiles, tmp_path: Path) -> None:
    """From what is synced: what was written behind it may be missing, whatever a read shows."""
    info = made(files)
    first = SnapshotFiles(tmp_path / "in", nothing, sync_every_bytes=1)
    assert transfer(files, first, info, upto=50_000) == 0
    first.close()
    second = SnapshotFiles(tmp_path / "in", nothing)
    assert second.received(info) == 50_000
    second.write(info, 50_000, b"not synced")
    second.close()
    again = SnapshotFiles(tmp_path / "in", nothing)
    assert transfer(files, again, info) == 50_000
    assert completed(again, info)


def test_another_snapshot_begins_anew(files: SnapshotFiles, tmp_path: Path) -> None:
    info = made(files)
    target = SnapshotFiles(tmp_path / "in", nothing)
    transfer(files, target, info, upto=info.size // 2)
    assert target.received(SnapshotInfo(info.position, info.size, b"x" * 32)) == 0


@pytest.mark.parametrize("damage", ["flip", "short"])
def test_damaged_bytes_are_not_installed(files: SnapshotFiles, tmp_path: Path, damage: str) -> None:
    info = made(files)
    target = SnapshotFiles(tmp_path / "n2" / "snapshots", nothing)
    target.received(info)
    data = bytearray(files.read(info, 0, info.size))
    if damage == "flip":
        data[1_000] ^= 1
    else:
        del data[-1]
    target.write(info, 0, bytes(data))
    assert not completed(target, info)
    assert target.received(info) == 0
    transfer(files, target, info)
    assert completed(target, info)


class Stopped(Exception):  # noqa: N818
    """Stands for a crash."""


def test_install_that_breaks_off_anywhere_is_completed(
    files: SnapshotFiles, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every step of an install, from a node that has an older state of its own, is once the last before a crash."""
    steps = 0
    while True:
        folder = tmp_path / f"broken-{steps}"
        folder.mkdir()
        (folder / NEW_CLUSTER).touch()
        _old_state(folder)
        info = staged(files, folder)
        if not _install_up_to(steps, folder, monkeypatch):
            break
        steps += 1
        data = open_data_folder(folder, config(), alone=False)
        assert data.store.applied_position == data.log.base_index == info.position, f"after step {steps}"
        assert data.store.verify().ok
        assert data.log.member.voter
        assert data.log.voted_for == "n1"  # a promise survives the install
        data.store.close()
        data.log.close()
        assert not any((folder / "snapshots").iterdir())
    assert steps >= 8


def _old_state(folder: Path) -> None:
    data = open_data_folder(folder, config(), alone=False)
    data.log.set_term(3, "n1")
    data.log.append(1, b"")
    data.log.append(2, b"")
    data.log.sync()
    data.store.close()
    data.log.close()


def _install_up_to(steps: int, folder: Path, monkeypatch: pytest.MonkeyPatch) -> bool:
    """False = the install was over before that many steps."""
    left = [steps]

    def counted(original: Callable[..., object]) -> Callable[..., object]:
        def call(*arguments: object, **named: object) -> object:
            if not left[0]:
                raise Stopped
            left[0] -= 1
            return original(*arguments, **named)

        return call

    with monkeypatch.context() as patched:
        patched.setattr(Path, "rename", counted(Path.rename))
        patched.setattr(Path, "unlink", counted(Path.unlink))
        patched.setattr(snapshot_files, "sync_path", counted(snapshot_files.sync_path))
        patched.setattr(shutil, "rmtree", counted(shutil.rmtree))
        patched.setattr(RaftLog, "install", counted(RaftLog.install))
        patched.setattr(RaftLog, "sync", counted(RaftLog.sync))
        try:
            data = open_data_folder(folder, config(), alone=False)
        except Stopped:
            return True
    data.store.close()
    data.log.close()
    return False


@pytest.mark.parametrize("wrong", ["cluster", "position"])
def test_database_that_is_not_what_was_promised_is_refused(files: SnapshotFiles, tmp_path: Path, wrong: str) -> None:
    info = made(files)
    if wrong == "position":
        info = SnapshotInfo(info.position + 1, info.size, info.digest)
    target = SnapshotFiles(tmp_path / "n2" / "snapshots", nothing)
    target.received(info)
    target.write(info, 0, files.read(made(files), 0, info.size))
    assert completed(target, info)
    settings = config() if wrong == "position" else StoreConfig("other", "n2", map_bytes=MAP_BYTES)
    with pytest.raises(ForeignDataError, match=wrong):
        open_data_folder(tmp_path / "n2", settings, alone=False)


def test_damaged_mark_stops_the_start(files: SnapshotFiles, tmp_path: Path) -> None:
    staged(files, tmp_path / "n2")
    mark = tmp_path / "n2" / "snapshots" / "install"
    raw = bytearray(mark.read_bytes())
    raw[-2] ^= 1
    mark.write_bytes(raw)
    with pytest.raises(SnapshotError, match="checksum"):
        open_data_folder(tmp_path / "n2", config(), alone=False)


def test_state_that_nobody_reads_is_given_up(files: SnapshotFiles, monkeypatch: pytest.MonkeyPatch) -> None:
    info = made(files)
    files.tidy()
    assert files.newest() == info
    monkeypatch.setattr(snapshot_files, "UNUSED_S_MAX", -1.0)
    files.tidy()
    assert files.newest() is None
    assert files.read(info, 0, 10) == b""


def test_a_full_disk_sends_its_ledger(leader: OneNode, tmp_path: Path) -> None:
    """No second copy is made, so that a lost node is replaced however large the ledger is."""
    full = replace(SYSTEM_HOST, free_bytes=lambda path: 1 << 20)
    files = SnapshotFiles(tmp_path / "leader-snapshots", leader.store.database.image, full)
    info = made(files)
    files.tidy()
    target = SnapshotFiles(tmp_path / "in", nothing)
    transfer(files, target, info)
    assert completed(target, info)
    assert not list((tmp_path / "leader-snapshots").iterdir())


def test_state_that_would_fill_the_disk_is_given_up(
    leader: OneNode, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """As long as another node reads it, nothing that is freed is used again."""
    free = [1 << 30]
    host = replace(SYSTEM_HOST, free_bytes=lambda path: free[0])
    files = SnapshotFiles(tmp_path / "leader-snapshots", leader.store.database.image, host)
    info = made(files)
    for number in range(3):
        leader.account("msisdn", f"25470000010{number}")
        leader.store.checkpoint(wait=True)
    files.tidy()
    assert files.newest() == info
    free[0] = 4_096
    files.tidy()
    assert files.newest() is None
    assert "abandoned" in caplog.text
    files.prepare()
    assert files.newest() is None  # not at once again


def test_what_the_kernel_takes_in_parts_is_written_whole(
    files: SnapshotFiles, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    info = made(files)
    with monkeypatch.context() as patched:
        patched.setattr(
            os, "pwritev", lambda file, parts, offset: os.pwrite(file, parts[0][: len(parts[0]) // 2], offset)
        )
        target = SnapshotFiles(tmp_path / "in", nothing)
        transfer(files, target, info)
    assert completed(target, info)
    assert (tmp_path / "in" / "incoming" / "data.mdb").read_bytes() == files.read(info, 0, info.size)


def test_only_what_the_disk_gives_back_is_installed(files: SnapshotFiles, tmp_path: Path) -> None:
    info = made(files)
    target = SnapshotFiles(tmp_path / "in", nothing)
    transfer(files, target, info)
    with (tmp_path / "in" / "incoming" / "data.mdb").open("r+b") as file:
        file.seek(5_000)
        file.write(b"not what was sent")
    assert not completed(target, info)
    assert not (tmp_path / "in" / "install").exists()


def test_missing_room_is_told_exactly(tmp_path: Path) -> None:
    host = replace(SYSTEM_HOST, free_bytes=lambda path: 1_100 << 20)
    check_room(tmp_path, 900 << 20, host)
    with pytest.raises(SnapshotError, match="a copy of 1000 MiB: 1200 MiB must be free, but only 1100 MiB are"):
        check_room(tmp_path, 1_000 << 20, host)


def test_a_copy_that_does_not_fit_is_not_begun(
    files: SnapshotFiles, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    info = made(files)
    assert files.fits(info)
    for _ in range(3):
        assert not files.fits(replace(info, size=1 << 60))
    assert caplog.text.count("this node cannot catch up") == 1
    (tmp_path / SET_ASIDE).mkdir()
    assert not files.fits(replace(info, size=1 << 61))
    assert f"move {tmp_path / SET_ASIDE} to another disk" in caplog.text


def test_failed_copy_costs_nothing(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    def fail() -> tuple[int, SnapshotState]:
        raise OSError("no space left")

    now = [1_000.0]
    files = SnapshotFiles(tmp_path, fail, replace(SYSTEM_HOST, monotonic=lambda: now[0]))
    for seconds, told in ((0.0, 1), (0.1, 0), (AGAIN_S, 1)):  # a leader asks again at each heartbeat
        now[0] += seconds
        files.prepare()
        assert files._making is not None
        files._making.join()
        assert files.newest() is None
        assert caplog.text.count("no snapshot was made: OSError: no space left") == told
        caplog.clear()


# New or lost


def test_only_a_folder_of_a_new_cluster_votes_at_once(tmp_path: Path) -> None:
    (tmp_path / "new").mkdir()
    (tmp_path / "new" / NEW_CLUSTER).touch()
    for name, alone, voter in (("new", False, True), ("lost", False, False), ("single", True, True)):
        for _ in range(2):  # and so at its second start
            data = open_data_folder(tmp_path / name, config(), alone=alone)
            assert data.log.member.voter == voter
            assert not (tmp_path / name / NEW_CLUSTER).exists()
            data.store.close()
            data.log.close()


def test_every_start_is_counted_and_the_record_is_checked(tmp_path: Path) -> None:
    for start in range(1, 4):
        log = RaftLog(tmp_path, cluster_id="c", node_id="n", segment_bytes=1 << 20)
        assert log.member.life.starts == start
        log.close()
    (file,) = tmp_path.glob("*.log")
    data = bytearray(file.read_bytes())
    data[data.rindex(b"[true, ")] ^= 1
    file.write_bytes(data)
    with pytest.raises(RaftLogCorruptError):
        RaftLog(tmp_path, cluster_id="c", node_id="n", segment_bytes=1 << 20)


# The journal


@pytest.mark.parametrize(("term", "kept"), [(2, True), (9, False)])
def test_journal_goes_on_behind_an_installed_state(tmp_path: Path, term: int, kept: bool) -> None:
    log = RaftLog(tmp_path, cluster_id="c", node_id="n", segment_bytes=1 << 20)
    for number in range(1, 11):
        log.set_term(2, "")
        log.append(2, b"%d" % number)
    log.sync()
    log.install(6, term)
    assert (log.base_index, log.last_index) == (6, 10 if kept else 6)
    log.set_term(9, "n1")
    log.append(9, b"next")
    log.sync()
    log.close()
    again = RaftLog(tmp_path, cluster_id="c", node_id="n", segment_bytes=1 << 20)
    assert again.term_at(6) == term
    assert again.last_index == (11 if kept else 7)
    assert again.read(7, 1, 100) == ([(2, b"7")] if kept else [(9, b"next")])
    assert again.bytes_total > 0
    again.close()


def test_digest_names_the_bytes(files: SnapshotFiles) -> None:
    info = made(files)
    assert hashlib.blake2b(files.read(info, 0, info.size), digest_size=32).digest() == info.digest


@pytest.mark.parametrize(("newer_by", "is_kept"), [(0, False), (1, True)])
def test_a_start_deletes_a_partly_received_snapshot_that_the_ledger_has_passed(
    files: SnapshotFiles, tmp_path: Path, newer_by: int, is_kept: bool
) -> None:
    def start_and_stop() -> None:
        data = open_data_folder(tmp_path / "n2", config(), alone=False)
        data.store.close()
        data.log.close()

    info = staged(files, tmp_path / "n2")
    start_and_stop()
    partial = replace(info, position=info.position + newer_by)
    target = SnapshotFiles(tmp_path / "n2" / "snapshots", nothing)
    target.received(partial)
    target.write(partial, 0, files.read(info, 0, 4_096))
    target.close()
    start_and_stop()
    assert (tmp_path / "n2" / "snapshots" / "incoming" / "data.mdb").exists() == is_kept
