"""What was not synced may be missing after a power cut, also where memory went on showing it: journal and received
snapshots on the simulated disk, with each guard's own moment."""

from __future__ import annotations

import hashlib
import random
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from node.storage.disk.files import content_of
from node.storage.disk.host import Host
from node.storage.incoming import DATA
from node.storage.journal.raft_log import RaftLog
from node.storage.snapshot_files import SnapshotFiles, SnapshotInfo, SnapshotState
from tests.simulation.disk import DiskFailedError, SimDisk
from tests.simulation.points import PowerCutError
from tests.simulation.test_disk import Host as Process

SEGMENT_BYTES = 64 << 10
DISKS = range(12)  # each loses other sectors
SIZE = 30_000


class Done:
    """Implements host.Background: work that has ended before anybody asks."""

    def is_alive(self) -> bool:
        return False

    def join(self) -> None: ...


def at_once(work: Callable[[], None], name: str) -> Done:
    work()
    return Done()


def host(disk: SimDisk, die_at: str = "") -> Host:
    """Of a process that loses its life at this stage of a sync."""
    return Host(
        own_folder=lambda path: lambda: None,
        open_folder=lambda path: disk.open_folder(path.name, Process(die_at)),
        start=at_once,
        free_bytes=lambda path: 1 << 40,
    )


def disks() -> list[SimDisk]:
    return [SimDisk(random.Random(seed), Counter()) for seed in DISKS]


def journal(disk: SimDisk, die_at: str = "") -> RaftLog:
    return RaftLog(Path("raft"), cluster_id="c", node_id="n", segment_bytes=SEGMENT_BYTES, host=host(disk, die_at))


def write(log: RaftLog, *entries: bytes) -> None:
    for data in entries:
        log.append(log.term, data)
        log.sync()


def entries(disk: SimDisk) -> list[bytes]:
    log = journal(disk)
    return [data for _, data in log.read(1, 1_000, 1 << 30)]


def test_last_group_is_written_again_after_a_failed_sync() -> None:
    """Memory may show all of it. What follows is acknowledged, and would follow nothing after a power cut."""
    shown = 0
    for disk in disks():
        log = journal(disk)
        write(log, b"first")
        disk.fail_syncs = 1
        with pytest.raises(DiskFailedError):
            write(log, b"x" * 9_000)
        before = entries(disk)
        shown += len(before) == 2
        write(journal(disk), b"next")
        disk.lose_power()
        assert entries(disk) == [*before, b"next"]
    assert shown


@pytest.mark.parametrize("stage", ["before", "torn"])
def test_group_is_noted_only_once_it_is_synced(stage: str) -> None:
    """Else a torn write would pass for damage, and the node would give up all that it has."""
    for disk in disks():
        write(journal(disk), b"first")
        log = journal(disk)
        log._files()._file._host.die_at = stage  # type: ignore[union-attr]
        with pytest.raises(PowerCutError):
            write(log, b"x" * 9_000)
        assert entries(disk)[:1] == [b"first"]


def test_name_of_a_new_segment_is_durable_with_its_first_group() -> None:
    data = [bytes([number]) * 20_000 for number in range(8)]
    for disk in disks():
        for number, one in enumerate(data, start=1):
            write(journal(disk), one)
            disk.lose_power()
            assert entries(disk) == data[:number]


# Received snapshots


def nothing() -> tuple[int, SnapshotState]:
    raise NotImplementedError("this node sends no snapshots")


def receiving(disk: SimDisk, sync_every_bytes: int = 10_000) -> SnapshotFiles:
    return SnapshotFiles(Path("snapshots"), nothing, host(disk), sync_every_bytes)


BYTES = random.Random(1).randbytes(SIZE)
INFO = SnapshotInfo(7, SIZE, hashlib.blake2b(BYTES, digest_size=32).digest())


def receive(files: SnapshotFiles, upto: int = SIZE) -> int:
    """Where it went on."""
    begin = files.received(INFO)
    for offset in range(begin, upto, 5_120):
        files.write(INFO, offset, BYTES[offset : min(offset + 5_120, upto)])
    return begin


def test_marked_snapshot_is_whole_after_a_power_cut() -> None:
    for disk in disks():
        files = receiving(disk, sync_every_bytes=SIZE * 2)
        receive(files)
        assert files.complete(INFO, 3) is None  # nobody has synced it yet
        assert files.complete(INFO, 3)
        disk.lose_power()
        assert "install" in disk.open_folder("snapshots", Process()).names()
        assert content_of(disk.open_folder("incoming", Process()), DATA) == BYTES


def test_transfer_goes_on_behind_the_last_good_sync() -> None:
    """After a failed one the disk lacks what memory shows, after a power cut nobody knows what it has."""
    for number, disk in enumerate(disks()):
        files = receiving(disk)
        receive(files, 15_360)
        disk.fail_syncs = 1
        files.write(INFO, 15_360, BYTES[15_360:25_600])
        with pytest.raises(DiskFailedError):
            files.tidy()
        if number % 2:
            disk.lose_power()
        again = receiving(disk)
        assert receive(again) == 10_240
        assert again.complete(INFO, 3) or again.complete(INFO, 3)
        disk.lose_power()
        assert content_of(disk.open_folder("incoming", Process()), DATA) == BYTES
