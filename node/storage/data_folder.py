"""Opens a node's data folder: it installs any received snapshot, and then opens the journal and the ledger.

The folder contains:

- `raft/`: the journal.
- `ledger/`: the ledger's state, and its `archive/`.
- `snapshots/`: a snapshot received from another node.
- `set-aside/`: the data that was last found damaged.
- `new-cluster`: a marker that this node belongs to a cluster that is being created.
- `restoring/`: a backup that is being restored. It is renamed to `snapshots/` once it is complete.
- `damaged`: why the data must be set aside at the next start.
- `differs`: why the node stays down until an operator has investigated (see damage.py).

A node that finds neither a journal nor `new-cluster` has lost its disk. It joins as a non-voter until it has caught up.
`kibubu up` writes `new-cluster` only when it creates a cluster, and a restored backup includes its own. On an
operator's hosts, `kibubu host begin` makes the nodes voters (see node/servicers/admin.py).
"""

from __future__ import annotations

import logging
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from node.ledger import ruleset
from node.storage.archive.copies import unpack_archive
from node.storage.books.ledger_db import adopt_copy
from node.storage.books.ledger_store import LedgerStore, StoreConfig
from node.storage.damage import DAMAGE, DamagedFolderError, damage_of, divergence_reason, mark_damaged, set_aside
from node.storage.disk.checksums import DamagedDataError
from node.storage.disk.files import SystemFolder, sync_path
from node.storage.journal.identity import SINCE_FOURTH_RELEASE, SINCE_SECOND_RELEASE, SINCE_THIRD_RELEASE, raise_format
from node.storage.journal.raft_log import RaftLog
from node.storage.manifest import DATA, crashes_its_reader, has_all_pages
from node.storage.snapshot_files import Mark, SnapshotError, SnapshotFiles, install_if_marked

NEW_CLUSTER, RESTORING = "new-cluster", "restoring"
_JOURNAL_FORMATS = {
    ruleset.RETURNS_AND_NUMBERS: SINCE_SECOND_RELEASE,
    ruleset.RELATIONS: SINCE_SECOND_RELEASE,
    ruleset.SAFEGUARDS: SINCE_THIRD_RELEASE,
    ruleset.ATOMIC_GROUPS: SINCE_FOURTH_RELEASE,
}
_log = logging.getLogger("kibubu.storage")


@dataclass(frozen=True, slots=True)
class DataFolder:
    log: RaftLog
    store: LedgerStore
    snapshots: SnapshotFiles
    installed: Mark | None  # the snapshot that was installed during this start


def open_data_folder(folder: Path, config: StoreConfig, *, alone: bool) -> DataFolder:
    """Open a node's data folder. Damaged data is set aside, and the node then rejoins its cluster as an empty node.

    `alone` means a single-node cluster, which has no peer to recover from. Raise RaftLogError, ForeignDataError,
    SnapshotError or DamagedFolderError if the folder cannot be used.
    """
    if (folder / RESTORING).exists():
        raise SnapshotError(f"a restore broke off in {folder}: restore the backup again before starting this node")
    if reason := divergence_reason(folder):
        raise DamagedFolderError(reason)
    reason = damage_of(folder)
    if not reason:
        try:
            return _open(folder, config, alone=alone)
        except DAMAGE as error:
            reason = f"{type(error).__name__}: {error}"
            mark_damaged(folder, reason)
    if alone:
        raise DamagedFolderError(f"{folder} is damaged ({reason}), and no other node has the data: restore a backup")
    _log.error(
        "%s is damaged (%s): its data is set aside, and this node rejoins the cluster as an empty node", folder, reason
    )
    (folder / NEW_CLUSTER).unlink(missing_ok=True)
    set_aside(folder)
    return _open(folder, config, alone=alone)


def keep_earlier_releases_out(folder: Path, rules: int) -> None:
    """Mark the journal as unusable for the releases that lack the rules in force. Call this when the node stops.

    A node counts its start in the journal before it opens the ledger. Once a release cannot read the ledger, the
    journal must refuse it too.
    """
    if rules > ruleset.FIRST:
        name = _JOURNAL_FORMATS[rules]
        try:
            raise_format(SystemFolder(folder / "raft"), name)
        except (OSError, *DAMAGE) as error:  # The ledger still refuses those releases.
            _log.warning("the journal's format version could not be raised: %s", error)


def _open(folder: Path, config: StoreConfig, *, alone: bool) -> DataFolder:
    markers = [path for path in (folder / NEW_CLUSTER, folder / "snapshots" / NEW_CLUSTER) if path.exists()]
    joins = not alone and not markers
    log = RaftLog(folder / "raft", cluster_id=config.cluster_id, node_id=config.node_id, joins=joins)

    def adopt(path: Path, position: int) -> None:
        if not has_all_pages(path / DATA):  # LMDB would crash the process at every start
            raise DamagedDataError("the received snapshot is cut short")
        unpack_archive(path / DATA)
        adopt_copy(path, position, config.cluster_id, config.node_id, config.map_bytes)

    with ExitStack() as undo:
        undo.callback(log.close)
        installed = install_if_marked(folder / "snapshots", folder / "ledger", log, adopt)
        if crashes_its_reader(folder / "ledger" / DATA):
            raise DamagedDataError("the ledger's file is cut short")
        store = LedgerStore(folder / "ledger", config)
        undo.callback(store.close)
        for marker in markers:
            marker.unlink()
            sync_path(marker.parent)
        snapshots = SnapshotFiles(folder / "snapshots", store.database.image, reserve_bytes=config.reserve_bytes)
        snapshots.delete_abandoned(store.durable_position)
        undo.pop_all()
    return DataFolder(log, store, snapshots, installed)
