"""Reads where a ledger ends without writing to it, and stores the markers that record where a node's backups end."""

from __future__ import annotations

import json
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import lmdb
import msgspec

from node.storage.books import documents, personal_data
from node.storage.books.ledger_snapshot import state_in
from node.storage.damage import STORAGE_FAILURES
from node.storage.disk.files import write_durably
from node.storage.manifest import DATA, crashes_its_reader

LAST_BACKUP, LAST_CHECKED_BACKUP = "last-backup", "last-checked-backup"  # files in the node's data folder
STORE_DAMAGED = "backup-store-damaged"  # an empty file there that exists while the backup store has damaged copies
BACKUP_FAILED = "backup-failed"  # an empty file there that exists if the last scheduled backup failed
MARK_FORMAT = 1


@dataclass(frozen=True, slots=True, order=True)
class LedgerEnd:
    position: int = 0
    timestamp_ns: int = 0
    transfers_total: int = 0

    @property
    def time_s(self) -> int:
        return self.timestamp_ns // 1_000_000_000

    @property
    def time(self) -> str:
        return f"{datetime.fromtimestamp(self.time_s, UTC):%Y-%m-%d %H:%M:%S} UTC"


def end_of(folder: Path) -> LedgerEnd | None:
    """Return the end of a backup or of a stopped node's last checkpoint, or None if there is no readable ledger."""
    try:
        if not (folder / DATA).exists() or crashes_its_reader(folder / DATA):
            return None
        with closing(lmdb.open(str(folder), readonly=True, lock=False, max_dbs=1)) as env:
            meta = env.open_db(b"meta", create=False)
            with env.begin() as txn:
                state = state_in(txn, meta)
    except STORAGE_FAILURES:
        return None
    return LedgerEnd(state.position, state.timestamp_ns, state.transfers_total)


def master_fingerprint_of(folder: Path) -> str:
    """Return the fingerprint of the master key of a backup or a stopped node's ledger, or "" if it names none."""
    try:
        if not (folder / DATA).exists() or crashes_its_reader(folder / DATA):
            return ""
        with closing(lmdb.open(str(folder), readonly=True, lock=False, max_dbs=1)) as env:
            stored = env.open_db(b"documents", create=False)
            with env.begin() as txn:
                versions = list(documents.versions(txn, stored, personal_data.KIND, personal_data.MASTER_KEY))
    except STORAGE_FAILURES:
        return ""
    return msgspec.json.decode(versions[0].body, type=personal_data.MasterKeyInUse).fingerprint if versions else ""


def write_mark(path: Path, end: LedgerEnd) -> None:
    fields = {"format": MARK_FORMAT, "position": end.position, "timestamp_ns": end.timestamp_ns}
    write_durably(path, json.dumps(fields).encode())


def read_mark(path: Path) -> LedgerEnd:
    """Return the end of the last backup from its marker.

    An unreadable marker counts as no backup, to raise an alert.
    """
    try:
        fields = json.loads(path.read_bytes())
        is_known = fields["format"] == MARK_FORMAT
        return LedgerEnd(int(fields["position"]), int(fields["timestamp_ns"])) if is_known else LedgerEnd()
    except (OSError, ValueError, KeyError, TypeError):
        return LedgerEnd()
