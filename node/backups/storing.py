"""Makes a scheduled backup: copies the ledger, uploads it, downloads it again, and restores and verifies it.

A copy counts as a backup only after all of these steps have succeeded.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from kibubu_shared.process.config import ConfigError
from kibubu_shared.process.restic import BackupError, Restic, StoreLockedError
from node.backups.catalog import Catalog, Copy, Retention, Upload, tag_of
from node.ledger import generation
from node.ledger.history import BrokenHistoryError
from node.ledger.ruleset import UnknownRulesError
from node.service.config import NodeConfig
from node.storage.backup import is_running, restore, take
from node.storage.books.ledger_db import ForeignDataError
from node.storage.books.ledger_store import LedgerStore, StoreConfig
from node.storage.damage import STORAGE_FAILURES, DamagedFolderError
from node.storage.data_folder import open_data_folder
from node.storage.disk.free_space import map_bytes_for
from node.storage.disk.host import FolderInUseError, own_folder
from node.storage.journal.errors import RaftLogError
from node.storage.manifest import LAST_BACKUP, LAST_CHECKED_BACKUP, Manifest, write_mark
from node.storage.snapshot_files import SnapshotError

# The errors that `python -m node.backup` and `python -m node.backups` report without a traceback.
FAILURES = (
    BackupError, BrokenHistoryError, ConfigError, DamagedFolderError, FolderInUseError, ForeignDataError, RaftLogError,
    SnapshotError, UnknownRulesError, OSError, ValueError, *STORAGE_FAILURES,
)  # fmt: skip


def store_config(config: NodeConfig) -> StoreConfig:
    map_bytes = map_bytes_for(config.data_dir, config.map_gib)
    return StoreConfig(config.cluster_id, config.node_id, map_bytes=map_bytes, reserve_bytes=config.reserve_mib << 20)


@dataclass(frozen=True, slots=True)
class BackupSite:
    """The places that a backup uses: the node's data folder, a work folder and the restic repository."""

    config: StoreConfig
    data_folder: Path
    work_folder: Path
    store: Restic
    is_append_only: bool = False  # The store lets this machine add snapshots, but not delete them.

    def catalog(self) -> Catalog:
        return Catalog(self.store.snapshots(), self.config.cluster_id)

    @contextmanager
    def scratch(self) -> Iterator[Path]:
        """Lock the work folder and yield an empty scratch folder, so that only one backup or restore runs at a time."""
        release, folder = own_folder(self.work_folder), self.work_folder / "scratch"
        try:
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir(mode=0o700)
            yield folder
        finally:
            shutil.rmtree(folder, ignore_errors=True)
            release()


def store_copy(site: BackupSite) -> Copy:
    # A stopped node's journal may hold uncommitted entries, and copying it would prevent the node from starting.
    if not is_running(site.data_folder):
        raise BackupError(f"{site.config.node_id} is not running, so its ledger may be out of date: no copy is stored")
    with site.scratch() as scratch:
        origins = {one.origin for one in site.catalog().copies}
        taken = take(site.data_folder, scratch / "taken", site.config, is_passed_on=True)
        if not taken.timestamp_ns:
            raise BackupError(f"the ledger of {taken.node} is still empty: no copy is stored")
        copy_id = site.store.upload(scratch / "taken", tag_of(Upload(taken.cluster, taken.node)))
        shutil.rmtree(scratch / "taken")
        copy = _check(site, copy_id, taken, scratch)
        if origins - {copy.origin}:
            raise BackupError(
                f"the store holds copies of another cluster that is also named {copy.cluster!r}: give "
                "this cluster a repository of its own"
            )
        site.store.note(tag_of(copy))
        for name in (LAST_BACKUP, LAST_CHECKED_BACKUP):
            write_mark(site.data_folder / name, copy.end)
    return copy


def remove_outdated(site: BackupSite, retention: Retention) -> bool:
    """Delete the copies that the retention policy does not keep. Return False if another host has locked the store."""
    with site.scratch():
        try:
            if outdated := site.catalog().outdated(retention, site.config.node_id):
                site.store.remove(outdated)
        except StoreLockedError:
            return False
    return True


def _check(site: BackupSite, copy_id: str, taken: Manifest, scratch: Path) -> Copy:
    """Download an upload, restore and open it as a node would, verify its ledger, and return its record."""
    site.store.download(copy_id, scratch / "fetched")
    trial = restore(scratch / "fetched", scratch / "restored", site.config)
    shutil.rmtree(scratch / "fetched")
    if trial.behind != taken.position:
        raise BackupError(
            f"copy {copy_id} ends at position {trial.behind}, but the uploaded ledger ended at {taken.position}"
        )
    data = open_data_folder(scratch / "restored", site.config, alone=True)
    with closing(data.log), closing(data.store) as ledger:
        if problems := ledger.verify().problems:
            raise BackupError(f"the ledger in copy {copy_id} failed verification: {problems[0]}")
        origin = ledger.chain_hash_at(ledger.position_at(1)) or b""
        own = _generation_before(trial, ledger)
        return Copy(
            taken.cluster, taken.node, copy_id, origin.hex()[:16], str(own), own.behind,
            taken.position, taken.timestamp_ns, ledger.transfers_total,
        )  # fmt: skip


def _generation_before(trial: generation.Generation, ledger: LedgerStore) -> generation.Generation:
    begun = [generation.generation_in(one.body) for one in ledger.document_versions(generation.KIND, generation.KEY)]
    return max((one for one in begun if one != trial), default=generation.Generation())
