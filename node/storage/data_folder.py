"""A node's data folder: opens journal and ledger, installs a received snapshot before, and tells a new folder from one
that was lost.

    raft/          the journal                       ledger/      the state, and its archive/
    snapshots/     the state of another node, received   set-aside/   what was found damaged last
    new-cluster    this node is one of a cluster that is only now made
    restoring/     a backup that is being put in place: becomes snapshots/, in one step, when it is whole
    damaged        why the data is to be set aside at the next start
    differs        why the node stays away until somebody has looked (kept_away.py)

A node that finds no journal and no `new-cluster` had one before: it joins as a node that may not vote until it has
caught up. `kibubu up` leaves `new-cluster` in the folders of a cluster that it makes, and never again; a restored
backup brings its own. On an operator's hosts `kibubu host begin` gives the votes (node/service/servicers/bootstrap.py).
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
from node.storage.damage import DAMAGE, DamagedFolderError, damage_of, mark_damaged, set_aside
from node.storage.disk.checked import DamagedDataError
from node.storage.disk.files import sync_path
from node.storage.disk.folder import SystemFolder
from node.storage.disk.kept_away import why_kept_away
from node.storage.journal.identity import mark_later_rules
from node.storage.journal.raft_log import RaftLog
from node.storage.manifest import DATA, crashes_its_reader, has_all_pages
from node.storage.snapshot_files import Mark, SnapshotError, SnapshotFiles, install_if_marked

NEW_CLUSTER, RESTORING = "new-cluster", "restoring"
_log = logging.getLogger("kibubu.storage")


@dataclass(frozen=True, slots=True)
class DataFolder:
    log: RaftLog
    store: LedgerStore
    snapshots: SnapshotFiles
    installed: Mark | None  # the snapshot that this very start has installed


def open_data_folder(folder: Path, config: StoreConfig, *, alone: bool) -> DataFolder:
    """`alone`: a cluster of one, which has nobody to join. Damaged data is set aside, and the node joins anew. Raises
    RaftLogError, ForeignDataError, SnapshotError or DamagedFolderError when the folder cannot be used."""
    if (folder / RESTORING).exists():
        raise SnapshotError(f"a restore broke off in {folder}: restore the backup again, and this node starts")
    if reason := why_kept_away(folder):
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
    _log.error("%s is damaged (%s): it is set aside, and this node joins anew", folder, reason)
    (folder / NEW_CLUSTER).unlink(missing_ok=True)
    set_aside(folder)
    return _open(folder, config, alone=alone)


def keep_first_release_out(folder: Path, rules: int) -> None:
    """At a node's stop. Release 0.1.0 counts its start in the journal before it looks at the ledger, so once it cannot
    read the ledger, the journal must refuse it too."""
    if rules > ruleset.FIRST:
        try:
            mark_later_rules(SystemFolder(folder / "raft"))
        except (OSError, *DAMAGE) as error:  # The ledger still refuses that release.
            _log.warning("the journal's format was not raised: %s", error)


def _open(folder: Path, config: StoreConfig, *, alone: bool) -> DataFolder:
    markers = [path for path in (folder / NEW_CLUSTER, folder / "snapshots" / NEW_CLUSTER) if path.exists()]
    joins = not alone and not markers
    log = RaftLog(folder / "raft", cluster_id=config.cluster_id, node_id=config.node_id, joins=joins)

    def adopt(path: Path, position: int) -> None:
        if not has_all_pages(path / DATA):  # LMDB would crash the process, at every start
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
        snapshots = SnapshotFiles(folder / "snapshots", store.database.moment, reserve_bytes=config.reserve_bytes)
        undo.pop_all()
    return DataFolder(log, store, snapshots, installed)
