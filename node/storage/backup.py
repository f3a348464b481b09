"""Takes and restores backups. A backup is a copy of one node's ledger, from which a whole cluster can restart.

A cluster of three survives the loss of one disk. If two are lost, acknowledged payments may be lost too, so the cluster
stops. Only an operator can then decide to continue, either from a backup or from the last node's data.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from kibubu_shared.process.restic import BackupError
from node.ledger.generation import Generation, entry_of, first_second_behind
from node.ledger.history import Erasure
from node.storage.archive.copies import copy_archive
from node.storage.books.ledger_db import adopt_copy, copy_ledger, read_copy
from node.storage.books.ledger_store import LedgerStore, StoreConfig
from node.storage.books.long_readers import GrowthGuard
from node.storage.damage import FOLDERS, MARK, divergence_reason
from node.storage.data_folder import NEW_CLUSTER, RESTORING
from node.storage.disk.files import make_parents, sync_path
from node.storage.erasure_list import ERASURES, append_erasures, read_erasures
from node.storage.journal.raft_log import RaftLog
from node.storage.manifest import (
    DATA,
    LAST_BACKUP,
    LAST_CHECKED_BACKUP,
    PARTIAL,
    LedgerEnd,
    Manifest,
    check_backup,
    digest_of,
    write_manifest,
    write_mark,
)
from node.storage.snapshot_files import Mark, check_room, mark_to_install

FIRST_TERM = 1  # the term of the entry after which the new journals start
APPLY_ENTRIES_MAX, APPLY_BYTES_MAX = 1_024, 4 << 20
CLOCK_BEHIND_S_MAX = 60  # the node clocks that stamped the entries may be this far ahead


class _Entry(NamedTuple):
    position: int
    term: int
    data: bytes


def take(
    data_folder: Path, target: Path, config: StoreConfig, *, cluster_position: int = 0, is_passed_on: bool = False
) -> Manifest:
    """Copy a node's ledger into the new folder `target`, which appears only once it is complete. Return its manifest.

    For a running node, the copy is its last checkpoint. For a stopped node, the whole journal is applied, committed or
    not, because acknowledged payments may exist only there if no other node is left. Nothing is written to a stopped
    node's disk, which may be read-only.

    `cluster_position` is the cluster's commit position, if known. `is_passed_on` means that the folder is only a step
    towards another store. It then does not count as the last backup, and its archive files may be hard links.
    """
    if not (data_folder / "ledger" / DATA).exists():
        raise BackupError(f"{data_folder} holds no ledger")
    if reason := divergence_reason(data_folder):
        raise BackupError(reason)
    if target.exists():
        raise BackupError(f"{target} already exists")
    with _nobody_else_starts(data_folder / "raft") as has_stopped, _made_beside(target) as partial:
        copied = ("ledger", "raft") if has_stopped else ("ledger",)
        check_room(partial, sum(_size_of(data_folder / name) for name in copied))
        guard = GrowthGuard(data_folder / "ledger", config.map_bytes, config.reserve_bytes)
        copy_ledger(data_folder / "ledger", partial, is_open=not has_stopped, check=guard.check)
        copy_archive(data_folder / "ledger", partial, lambda size: check_room(partial, size), links=is_passed_on)
        if has_stopped:
            _apply_journal(data_folder / "raft", partial, config)
        (partial / "lock.mdb").unlink(missing_ok=True)
        sync_path(partial / DATA)
        cluster, node, state = read_copy(partial)
        size, digest = (partial / DATA).stat().st_size, digest_of(partial / DATA)
        manifest = Manifest(
            cluster, node, state.position, state.timestamp_ns, size, digest, int(time.time()), cluster_position
        )
        append_erasures(partial / ERASURES, read_erasures(data_folder / ERASURES))
        write_manifest(partial, manifest)
    if not (is_passed_on or has_stopped):  # never write to a stopped node's disk, which may be the last good one
        write_mark(data_folder / LAST_BACKUP, LedgerEnd(manifest.position, manifest.timestamp_ns))
    return manifest


def is_running(data_folder: Path) -> bool:
    with _nobody_else_starts(data_folder / "raft") as has_stopped:
        return not has_stopped


@contextmanager
def _nobody_else_starts(journal: Path) -> Iterator[bool]:
    """Yield whether the node is stopped. If it is, prevent it from starting until the block ends."""
    try:
        descriptor = os.open(journal / "owner", os.O_RDONLY)
    except FileNotFoundError:
        yield True
        return
    try:
        # a shared lock, so that another backup does not look like a running node
        yield _try_lock(descriptor, fcntl.LOCK_SH)
    finally:
        os.close(descriptor)


def _try_lock(descriptor: int, mode: int) -> bool:
    """Try to lock a file, and return whether that succeeded. The lock lasts until the file is closed."""
    try:
        fcntl.flock(descriptor, mode | fcntl.LOCK_NB)
    except OSError:
        return False
    return True


@contextmanager
def _made_beside(target: Path) -> Iterator[Path]:
    """Yield an empty temporary folder that is renamed to `target` on success, and deleted on failure.

    A folder that a killed process left behind is emptied and reused.
    """
    partial = target.with_name(target.name + PARTIAL)
    make_parents(partial)
    partial.mkdir(mode=0o700, exist_ok=True)
    descriptor = os.open(partial, os.O_RDONLY)
    try:
        if not _try_lock(descriptor, fcntl.LOCK_EX):
            raise BackupError(f"another backup is being written to {partial}")
        _empty(partial)
        try:
            yield partial
            partial.rename(target)
        except BaseException:
            shutil.rmtree(partial, ignore_errors=True)
            raise
        sync_path(target.parent)
    finally:
        os.close(descriptor)


def _empty(folder: Path) -> None:
    for path in folder.iterdir():
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()


def _size_of(folder: Path) -> int:
    """Return the size of a folder's files. The archive is excluded, because its space is checked when it is copied."""
    return sum(path.stat().st_size for path in folder.glob("*") if path.is_file())


def _apply_journal(journal: Path, target: Path, config: StoreConfig) -> None:
    """Apply a journal's remaining entries to the ledger in `target`.

    It opens a copy, because opening a journal writes to it.
    """
    copy = target / "journal"
    if not journal.exists():
        return
    shutil.copytree(journal, copy)
    with (
        closing(RaftLog(copy, cluster_id=config.cluster_id, node_id=config.node_id)) as log,
        closing(LedgerStore(target, config)) as store,
    ):
        while (first := store.applied_position + 1) <= log.last_index:
            rows = log.read(first, APPLY_ENTRIES_MAX, APPLY_BYTES_MAX)
            store.apply([_Entry(first + offset, term, data) for offset, (term, data) in enumerate(rows)])
    shutil.rmtree(copy)


def restore(
    backup: Path,
    data_folder: Path,
    config: StoreConfig,
    begun: Generation | None = None,
    *,
    known: Sequence[LedgerEnd] = (),
    erasures: Iterable[Erasure] = (),
) -> Generation:
    """Prepare a node's data folder to start from this backup, and return the new generation.

    Restore every node before starting any of them, and pass the generation that the first restore returns to the others
    as `begun`. An interrupted restore must be repeated, and the node does not start until then. `known` lists how far
    other logs of this cluster have reached. The restored node repeats the `erasures` that the backup lacks.
    """
    found = check_backup(backup)
    if found.cluster != config.cluster_id:
        raise BackupError(
            f"{backup} is a backup of the cluster {found.cluster!r}, but this node belongs to {config.cluster_id!r}"
        )
    if any((data_folder / name).exists() for name in (*FOLDERS, MARK)):
        raise BackupError(f"{data_folder} already contains a node's data; move it away first")
    if begun is not None and begun.mark.startswith(_mark_of(config.node_id, begun.mark[:4])):
        raise BackupError(
            f"{config.node_id} itself began generation {begun}, and starting it again would issue receipt "
            "codes twice: restore here without --generation, then restore all other nodes with the new "
            "generation"
        )
    make_parents(data_folder)
    data_folder.mkdir(mode=0o700, exist_ok=True)
    making = data_folder / RESTORING
    shutil.rmtree(making, ignore_errors=True)
    try:
        check_room(data_folder, found.size)
        generation = _prepare(backup, found, making, config, begun or _next_generation(found, known))
        for end in known:
            _check_is_later(generation, end)
        for name in (LAST_BACKUP, LAST_CHECKED_BACKUP):
            (data_folder / name).unlink(missing_ok=True)
        append_erasures(data_folder / ERASURES, read_erasures(backup / ERASURES).union(erasures))
        making.rename(data_folder / "snapshots")  # this rename commits the restore
    except BaseException:
        shutil.rmtree(making, ignore_errors=True)
        raise
    for folder in (data_folder, data_folder.parent):
        sync_path(folder)
    return generation


def _mark_of(node_id: str, salt: str) -> str:
    """Return the random half of a generation's mark, which its creator can recognise even on a new host."""
    return salt + hashlib.blake2b(f"{salt}{node_id}".encode(), digest_size=2).hexdigest()


def _next_generation(found: Manifest, known: Sequence[LedgerEnd]) -> Generation:
    """Return a new generation without its mark.

    It starts now, or after the furthest log if that is ahead of the clock.
    """
    ends = [LedgerEnd(found.position, found.timestamp_ns), *known]
    now_s = int(time.time())
    if now_s < found.timestamp_ns // 1_000_000_000 - CLOCK_BEHIND_S_MAX:
        raise _younger_than(Generation(now_s))
    for end in known:
        _check_is_later(Generation(now_s), replace(end, position=0))
    return Generation(max(now_s, *(first_second_behind(end.position) for end in ends)))


def _younger_than(generation: Generation) -> BackupError:
    return BackupError(
        f"the backup is newer than the restore time {generation.time}: is the clock of this machine right?"
    )


def _check_is_later(generation: Generation, end: LedgerEnd) -> None:
    earliest = Generation(max(first_second_behind(end.position), end.time_s - CLOCK_BEHIND_S_MAX))
    if generation.restored_at_s < earliest.restored_at_s or generation.position <= end.position:
        raise BackupError(
            f"a log of this cluster has already passed the point at which a restore at {generation.time} "
            "would start, so receipt codes could be issued twice. Correct the clock, or wait until "
            f"{earliest.time}; then restore again, starting with the first node"
        )


def _prepare(backup: Path, found: Manifest, making: Path, config: StoreConfig, begun: Generation) -> Generation:
    """Build in `making` the files that the next start installs like a snapshot, and return the generation."""
    incoming = making / "incoming"
    incoming.mkdir(parents=True, mode=0o700)
    shutil.copyfile(backup / DATA, incoming / DATA)
    if digest_of(incoming / DATA) != found.digest:
        raise BackupError(f"{backup} changed while it was copied to {making}")
    copy_archive(backup, incoming, lambda size: check_room(incoming, size))
    generation = _begin(incoming, config, found.position, begun)
    (making / NEW_CLUSTER).touch()  # every node is a voter from the start
    mark_to_install(making, Mark(generation.position, FIRST_TERM))
    return generation


def _begin(ledger: Path, config: StoreConfig, position: int, begun: Generation) -> Generation:
    """Append the entry that starts a new generation to a restored ledger, and return that generation."""
    adopt_copy(ledger, position, config.cluster_id, config.node_id, config.map_bytes)
    with closing(LedgerStore(ledger, config)) as store:
        generation = _generation_behind(store, begun, config.node_id)
        store.apply([_Entry(generation.position, FIRST_TERM, entry_of(generation))])
    (ledger / "lock.mdb").unlink()
    for path in (ledger / DATA, ledger):
        sync_path(path)
    return generation


def _generation_behind(store: LedgerStore, begun: Generation, node_id: str) -> Generation:
    history = store.chain_hash.hex()[:8]
    mark = begun.mark or _mark_of(node_id, os.urandom(2).hex()) + history
    generation = replace(begun, mark=mark, behind=store.applied_position)
    if not mark.endswith(history):
        raise BackupError(f"generation {generation} began with another backup; restore that one at every node")
    behind_s = store.last_timestamp_ns // 1_000_000_000 - generation.restored_at_s
    if behind_s > CLOCK_BEHIND_S_MAX or generation.position <= store.applied_position:
        raise _younger_than(generation)
    return generation
