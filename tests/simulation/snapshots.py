"""The real snapshot files on the simulated disk, with crash points between their steps. A state is what an environment
holds, in one piece; a start installs it as node/storage/snapshot_files does, in the same order."""

from __future__ import annotations

import json
import struct
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.consensus.interfaces import SnapshotInfo
from node.storage.books.ledger_db import adopt_copy
from node.storage.disk.files import content_of
from node.storage.incoming import DATA, forget, unchecked
from node.storage.journal.raft_log import RaftLog
from node.storage.snapshot_files import SnapshotFiles
from tests.simulation.disk import Contents

if TYPE_CHECKING:
    from tests.simulation.process import Process

CLUSTER_ID = "sim"
FOLDER, INCOMING, MARK = "snapshots", "incoming", "install"
SYNC_EVERY_BYTES = 16 << 10  # what production does once in many pieces happens within a short run
_LENGTHS = struct.Struct("<HII")


class PackedState:
    """Implements snapshot_files.State: the last checkpoint."""

    def __init__(self, process: Process) -> None:
        self._data = pack(process.machine.disk.contents("ledger"))
        self.size = len(self._data)
        self.read: Any = process.store.database.read

    def bytes_at(self, offset: int, size: int) -> bytes:
        return self._data[offset : offset + size]

    def growth(self) -> tuple[int, int]:
        return 0, 1 << 40

    def close(self) -> None:
        pass


class SimSnapshots(SnapshotFiles):
    def __init__(self, process: Process) -> None:
        self._process = process
        super().__init__(
            Path(FOLDER), lambda: (process.store.durable_position, PackedState(process)), process.storage_host(),
            SYNC_EVERY_BYTES,
        )  # fmt: skip

    def _make(self) -> None:
        super()._make()
        if self._finished is not None:
            self._process.reach("snapshot.copied")
            self._process.world.faults["snapshot_made"] += 1

    def read(self, info: SnapshotInfo, offset: int, size: int) -> bytes:
        self._process.reach("snapshot.read")
        return super().read(info, offset, size)

    def received(self, info: SnapshotInfo) -> int:
        have = super().received(info)
        self._process.world.faults["snapshot_resumed"] += bool(have)
        return have

    def write(self, info: SnapshotInfo, offset: int, data: bytes) -> None:
        super().write(info, offset, data)
        self._process.reach("snapshot.written")

    def complete(self, info: SnapshotInfo, term: int) -> bool | None:
        is_complete = super().complete(info, term)
        if is_complete:
            self._process.reach("snapshot.marked")
        return is_complete


def install_if_marked(process: Process, log: RaftLog) -> None:
    """At the start, before the ledger is opened: the state, the log behind it, and only then the mark goes."""
    disk = process.machine.disk
    files, incoming = (disk.open_folder(name, process) for name in (FOLDER, INCOMING))
    if MARK not in files.names():
        return
    position, term = json.loads(unchecked(content_of(files, MARK), MARK))
    process.reach("install.begins")
    if DATA in incoming.names():
        disk.replace("adopted", unpack(content_of(incoming, DATA)))
        adopt_copy(Path("adopted"), position, CLUSTER_ID, process.node_id, 0, process.storage_host())
        disk.replace("ledger", disk.contents("adopted"))
        forget(incoming)
        incoming.sync()
    process.reach("install.state")
    log.install(position, term)
    process.reach("install.journal")
    files.remove(MARK)
    files.sync()
    process.world.faults["snapshot_installed"] += 1
    process.reach("install.done")


def pack(contents: Contents) -> bytes:
    parts = []
    for name in sorted(contents):
        for key, value in sorted(contents[name].items()):
            parts += [_LENGTHS.pack(len(name), len(key), len(value)), name, key, value]
    return b"".join(parts)


def unpack(data: bytes) -> Contents:
    contents: Contents = {}
    at = 0
    while at < len(data):
        ends = []
        lengths = _LENGTHS.unpack_from(data, at)
        at += _LENGTHS.size
        for length in lengths:
            ends.append(data[at : at + length])
            at += length
        contents.setdefault(ends[0], {})[ends[1]] = ends[2]
    return contents
