"""A backup: a node's ledger in a folder of its own, from which a whole cluster can begin anew.

The cluster survives the loss of one disk of three. With two of them, what they had acknowledged may be lost; so it
stops, and only people can decide to go on: with a backup, or with what the last node has.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from node.ledger.generation import Generation, entry_of, first_second_behind
from node.storage.archive.copies import copy_archive
from node.storage.books.ledger_db import adopt_copy, copy_ledger, read_copy
from node.storage.books.ledger_store import LedgerStore, StoreConfig
from node.storage.books.long_readers import GrowthGuard
from node.storage.damage import FOLDERS, MARK
from node.storage.data_folder import NEW_CLUSTER, RESTORING
from node.storage.disk.files import make_parents, sync_path
from node.storage.disk.kept_away import why_kept_away
from node.storage.journal.raft_log import RaftLog
from node.storage.ledger_end import LAST_BACKUP, LAST_CHECKED_BACKUP, LedgerEnd, write_mark
from node.storage.manifest import (
    DATA,
    PARTIAL,
    BackupError,
    Manifest,
    check_backup,
    digest_of,
    write_manifest,
)
from node.storage.snapshot_files import Mark, check_room, mark_to_install

FIRST_TERM = 1  # of the entry that the new journals begin behind
APPLY_ENTRIES_MAX, APPLY_BYTES_MAX = 1_024, 4 << 20
CLOCK_BEHIND_S_MAX = 60  # the nodes' clocks, by which entries are stamped, may be ahead of this one


class _Entry(NamedTuple):
    position: int
    term: int
    data: bytes


def take(
    data_folder: Path, target: Path, config: StoreConfig, *, cluster_position: int = 0, is_passed_on: bool = False
) -> Manifest:
    """Copy the ledger into `target`, a new folder that appears once it is complete. A running node gives its last
    checkpoint. A stopped node's whole journal is applied, committed or not: if no other node is left, acknowledged
    payments may exist only there. Nothing is written to a stopped node's disk, which may be read-only.
    `cluster_position`: the cluster's commit position, if known. `is_passed_on`: the folder is only on its way to
    another store, so it does not count as the last backup, and the archive's files may be hard links."""
    if not (data_folder / "ledger" / DATA).exists():
        raise BackupError(f"{data_folder} holds no ledger")
    if reason := why_kept_away(data_folder):
        raise BackupError(reason)
    if target.exists():
        raise BackupError(f"{target} is there already")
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
        write_manifest(partial, manifest)
    if not (is_passed_on or has_stopped):  # of a stopped node's disk nothing is changed: it may be the last good one
        write_mark(data_folder / LAST_BACKUP, LedgerEnd(manifest.position, manifest.timestamp_ns))
    return manifest


def is_running(data_folder: Path) -> bool:
    with _nobody_else_starts(data_folder / "raft") as has_stopped:
        return not has_stopped


@contextmanager
def _nobody_else_starts(journal: Path) -> Iterator[bool]:
    """Yields whether the node has stopped; if so, it cannot start until the block ends."""
    try:
        descriptor = os.open(journal / "owner", os.O_RDONLY)
    except FileNotFoundError:
        yield True
        return
    try:
        yield _try_lock(descriptor, fcntl.LOCK_SH)  # shared, or another backup would pass for a running node
    finally:
        os.close(descriptor)


def _try_lock(descriptor: int, mode: int) -> bool:
    """Try to take the lock; this process holds it until it closes the file."""
    try:
        fcntl.flock(descriptor, mode | fcntl.LOCK_NB)
    except OSError:
        return False
    return True


@contextmanager
def _made_beside(target: Path) -> Iterator[Path]:
    """A folder that takes the target's name at the end, and is gone if that is not reached. One that a killed process
    has left is made anew."""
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
    """Without the archive, whose room is checked when it is copied."""
    return sum(path.stat().st_size for path in folder.glob("*") if path.is_file())


def _apply_journal(journal: Path, target: Path, config: StoreConfig) -> None:
    """Works on a copy, because opening a journal writes to it."""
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
) -> Generation:
    """Make a node start from this backup. Restore every node before any of them starts, and pass the generation that
    the first restore returns to the others. An interrupted restore must be repeated; until then the node does not
    start. `known`: how far other logs of this cluster have been."""
    found = check_backup(backup)
    if found.cluster != config.cluster_id:
        raise BackupError(
            f"{backup} is of the cluster {found.cluster!r}, and this node is one of {config.cluster_id!r}"
        )
    if any((data_folder / name).exists() for name in (*FOLDERS, MARK)):
        raise BackupError(f"{data_folder} has data of its own; move it away first")
    if begun is not None and begun.mark.startswith(_mark_of(config.node_id, begun.mark[:4])):
        raise BackupError(
            f"{config.node_id} itself began generation {begun}, and beginning there again would give receipts twice: "
            "restore here without --generation, then at all other nodes with the new one"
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
        making.rename(data_folder / "snapshots")  # the one step that counts
    except BaseException:
        shutil.rmtree(making, ignore_errors=True)
        raise
    for folder in (data_folder, data_folder.parent):
        sync_path(folder)
    return generation


def _mark_of(node_id: str, salt: str) -> str:
    """The random half of a generation's mark, by which the node that drew it knows it again on a new host."""
    return salt + hashlib.blake2b(f"{salt}{node_id}".encode(), digest_size=2).hexdigest()


def _next_generation(found: Manifest, known: Sequence[LedgerEnd]) -> Generation:
    """Return a generation without its mark. It begins now, or behind the furthest log if one has outrun the clock."""
    ends = [LedgerEnd(found.position, found.timestamp_ns), *known]
    now_s = int(time.time())
    if now_s < found.timestamp_ns // 1_000_000_000 - CLOCK_BEHIND_S_MAX:
        raise _younger_than(Generation(now_s))
    for end in known:
        _check_is_later(Generation(now_s), replace(end, position=0))
    return Generation(max(now_s, *(first_second_behind(end.position) for end in ends)))


def _younger_than(generation: Generation) -> BackupError:
    return BackupError(f"the backup is younger than {generation.time}: is the clock of this machine right?")


def _check_is_later(generation: Generation, end: LedgerEnd) -> None:
    earliest = Generation(max(first_second_behind(end.position), end.time_s - CLOCK_BEHIND_S_MAX))
    if generation.restored_at_s < earliest.restored_at_s or generation.position <= end.position:
        raise BackupError(
            f"a log of this cluster has been further than one that begins at {generation.time}, so receipts could be "
            f"given twice. Set the clock right, or wait until {earliest.time}; then restore anew from the first node on"
        )


def _prepare(backup: Path, found: Manifest, making: Path, config: StoreConfig, begun: Generation) -> Generation:
    """All that the next start installs, as it installs a snapshot."""
    incoming = making / "incoming"
    incoming.mkdir(parents=True, mode=0o700)
    shutil.copyfile(backup / DATA, incoming / DATA)
    if digest_of(incoming / DATA) != found.digest:
        raise BackupError(f"{backup} changed while it was copied to {making}")
    copy_archive(backup, incoming, lambda size: check_room(incoming, size))
    generation = _begin(incoming, config, found.position, begun)
    (making / NEW_CLUSTER).touch()  # each node has its vote from the beginning
    mark_to_install(making, Mark(generation.position, FIRST_TERM))
    return generation


def _begin(ledger: Path, config: StoreConfig, position: int, begun: Generation) -> Generation:
    """The generation that goes on with this ledger, written behind its last entry."""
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
