"""Defines the store settings and expected errors that `python -m node.backup` and `node.backups` share."""

from __future__ import annotations

from kibubu_shared.process.config import ConfigError
from kibubu_shared.process.restic import BackupError
from node.ledger.history import BrokenHistoryError
from node.ledger.ruleset import UnknownRulesError
from node.service.config import NodeConfig
from node.storage.books.ledger_db import ForeignDataError
from node.storage.books.ledger_store import StoreConfig
from node.storage.damage import STORAGE_FAILURES, DamagedFolderError
from node.storage.disk.free_space import map_bytes_for
from node.storage.disk.host import FolderInUseError
from node.storage.journal.errors import RaftLogError
from node.storage.snapshot_files import SnapshotError

FAILURES = (
    BackupError, BrokenHistoryError, ConfigError, DamagedFolderError, FolderInUseError, ForeignDataError, RaftLogError,
    SnapshotError, UnknownRulesError, OSError, ValueError, *STORAGE_FAILURES,
)  # fmt: skip


def store_config(config: NodeConfig) -> StoreConfig:
    map_bytes = map_bytes_for(config.data_dir, config.map_gib)
    return StoreConfig(config.cluster_id, config.node_id, map_bytes=map_bytes, reserve_bytes=config.reserve_mib << 20)
