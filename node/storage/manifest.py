"""Describes a backup: its manifest, where its ledger ends, and the markers that record where a node's backups end.

The manifest is written last. It shows whether a copy is complete before LMDB opens it, because LMDB crashes the process
on missing pages. Backups of release 0.1.0 have none.
"""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing
from dataclasses import asdict, dataclass, fields
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import lmdb
import msgspec
from blake3 import blake3

from kibubu_shared.process.restic import BackupError
from node.storage.archive.catalog import ArchiveError
from node.storage.archive.copies import check_archive
from node.storage.books import documents, personal_data
from node.storage.books.ledger_db import read_copy
from node.storage.books.ledger_snapshot import state_in
from node.storage.damage import STORAGE_FAILURES
from node.storage.disk.files import write_durably

DATA, MANIFEST = "data.mdb", "manifest.json"
PARTIAL = ".partial"  # the suffix of a backup that is still being written
FORMAT = 1
_HASHED_AT_ONCE = 4 << 20
_HEADER_BYTES = 8_192  # LMDB's first two pages, which give the number of pages
_LEDGER_READ_S_MAX = 15
_READ_THROUGH = "import sys, pathlib, node.storage.books.ledger_db as db; db.read_copy(pathlib.Path(sys.argv[1]))"

LAST_BACKUP, LAST_CHECKED_BACKUP = "last-backup", "last-checked-backup"  # files in the node's data folder
STORE_DAMAGED = "backup-store-damaged"  # an empty file there that exists while the backup store has damaged copies
BACKUP_FAILED = "backup-failed"  # an empty file there that exists if the last scheduled backup failed
MARK_FORMAT = 1


@dataclass(frozen=True, slots=True)
class Manifest:
    cluster: str
    node: str
    position: int
    timestamp_ns: int  # the time of the last entry
    size: int
    digest: str  # BLAKE3 of the data
    taken_at_s: int = 0  # 0 if unknown, as for a backup of release 0.1.0
    cluster_position: int = 0  # the cluster's position when the backup began; 0 if unknown
    format: int = FORMAT

    def __str__(self) -> str:
        time = datetime.fromtimestamp(self.timestamp_ns // 1_000_000_000, UTC)
        behind = self.cluster_position - self.position if self.cluster_position else 0
        late = f", {behind:,} entries behind the cluster" if behind > 0 else ""
        return f"the ledger up to position {self.position}, {time:%Y-%m-%d %H:%M:%S} UTC{late}"


def write_manifest(folder: Path, manifest: Manifest) -> None:
    write_durably(folder / MANIFEST, json.dumps(asdict(manifest), indent=2).encode() + b"\n")


def digest_of(path: Path) -> str:
    digest = blake3()
    with path.open("rb") as file:
        while part := file.read(_HASHED_AT_ONCE):
            digest.update(part)
    return digest.hexdigest()


def check_backup(folder: Path) -> Manifest:
    """Verify a whole backup and return its manifest.

    Raise BackupError if it is incomplete, or one of `damage.DAMAGE` if its data is corrupt.
    """
    data = folder / DATA
    if folder.name.endswith(PARTIAL):
        raise BackupError(f"{folder} is a backup that broke off before it was complete; take another one")
    if not data.exists():
        raise BackupError(f"{folder} holds no backup")
    promised, size = _read_manifest(folder / MANIFEST), data.stat().st_size
    if promised is not None and size != promised.size:
        raise BackupError(f"{data} has {size:,} bytes of {promised.size:,}: it was not copied whole")
    if promised is None and not has_all_pages(data):
        raise BackupError(f"{data} ends at {size:,} bytes, before its last pages: it was not copied whole")
    digest = digest_of(data)
    if promised is not None and digest != promised.digest:
        raise BackupError(f"{data} is damaged: its digest is not the one in {MANIFEST}")
    cluster, node, state = read_copy(folder)
    try:
        check_archive(folder)
    except ArchiveError as error:
        raise BackupError(str(error)) from error
    if promised is None:
        return Manifest(cluster, node, state.position, state.timestamp_ns, size, digest)
    if (cluster, state.position) != (promised.cluster, promised.position):
        raise BackupError(f"{folder / MANIFEST} belongs to another backup")
    return promised


def _read_manifest(path: Path) -> Manifest | None:
    try:
        found = json.loads(path.read_bytes())
        if found["format"] > FORMAT:
            raise BackupError(f"{path} was written by a newer release: restore it with that release")
        return Manifest(**{field.name: found[field.name] for field in fields(Manifest)})
    except FileNotFoundError:
        return None
    except (ValueError, KeyError, TypeError) as error:
        raise BackupError(f"{path} cannot be read ({error}): it was not copied whole") from error


def has_all_pages(data: Path) -> bool:
    return data.stat().st_size >= _HEADER_BYTES and _reading_status(data) == 0


def crashes_its_reader(data: Path) -> bool:
    """Return whether reading a ledger's file crashes because pages are missing.

    The file may be too large to read at start-up, so only a crash within a time limit is detected.
    """
    if not data.exists() or data.stat().st_size < _HEADER_BYTES:
        return False
    try:
        return _reading_status(data, _LEDGER_READ_S_MAX) == -signal.SIGBUS
    except subprocess.TimeoutExpired:
        return False


def _reading_status(data: Path, timeout_s: float | None = None) -> int:
    """Return 0 if the file has its full length, and otherwise the exit status of reading it in a subprocess.

    A file that is shorter than LMDB's header says can still be valid, because its last pages may be free and never
    written.
    """
    with closing(lmdb.open(str(data.parent), readonly=True, lock=False)) as env:
        size = int(env.info()["last_pgno"] + 1) * int(env.stat()["psize"])
    if data.stat().st_size >= size:
        return 0
    command = [sys.executable, "-c", _READ_THROUGH, str(data.parent)]
    return subprocess.run(command, capture_output=True, check=False, timeout=timeout_s).returncode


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
    state = _read_database(folder, b"meta", state_in)
    return LedgerEnd(state.position, state.timestamp_ns, state.transfers_total) if state is not None else None


def master_fingerprint_of(folder: Path) -> str:
    """Return the fingerprint of the master key of a backup or a stopped node's ledger, or "" if it names none."""
    name = personal_data.KIND, personal_data.MASTER_KEY
    versions = _read_database(folder, b"documents", lambda txn, stored: list(documents.versions(txn, stored, *name)))
    return msgspec.json.decode(versions[0].body, type=personal_data.MasterKeyInUse).fingerprint if versions else ""


def _read_database[T](folder: Path, name: bytes, read: Callable[[Any, Any], T]) -> T | None:
    """Return what `read` finds in one database of a closed ledger, or None if there is no readable ledger."""
    try:
        if not (folder / DATA).exists() or crashes_its_reader(folder / DATA):
            return None
        with closing(lmdb.open(str(folder), readonly=True, lock=False, max_dbs=1)) as env:
            database = env.open_db(name, create=False)
            with env.begin() as txn:
                return read(txn, database)
    except STORAGE_FAILURES:
        return None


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
    except OSError, ValueError, KeyError, TypeError:
        return LedgerEnd()
