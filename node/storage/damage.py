"""Handles data that is damaged or has diverged. In both cases the node stops and marks its data folder.

At its next start, a damaged node sets all data aside and rejoins as an empty node. A node whose ledger has diverged
does not start until an operator has investigated. Otherwise it could become the leader, and its wrong ledger would be
used.
"""

from __future__ import annotations

import shutil
from contextlib import closing
from pathlib import Path

import lmdb

from node.storage.disk.checksums import DamagedDataError
from node.storage.disk.files import SystemFolder, sync_path, write_durably
from node.storage.journal.errors import RaftLogCorruptError
from node.storage.journal.identity import read_key
from node.storage.journal.member import decode_member
from node.storage.journal.segment_reads import has_group_behind, walk
from node.storage.journal.segments import name_of, segments_in

MARK = "damaged"
SET_ASIDE = "set-aside"
JOURNAL = "raft"
FOLDERS = (JOURNAL, "ledger", "snapshots")
# The errors that count as damage. An inconsistent history with valid checksums does not count, because it may come from
# a bug that all nodes share, and setting their data aside would make that worse.
DAMAGE = (
    DamagedDataError,
    RaftLogCorruptError,
    lmdb.CorruptedError,
    lmdb.InvalidError,
    lmdb.PageNotFoundError,
    lmdb.PanicError,
    lmdb.VersionMismatchError,
)
STORAGE_FAILURES = (*DAMAGE, lmdb.Error)

DIVERGED_MARK = "differs"


class DamagedFolderError(Exception):
    """The node cannot repair its data folder by itself, so an operator must act."""


def mark_damaged(folder: Path, reason: str) -> None:
    """Durably mark the folder as damaged, so that the next start sets its data aside."""
    write_durably(folder / MARK, reason.encode())


def damage_of(folder: Path) -> str:
    """Return why the folder was marked as damaged, or "" if it was not."""
    try:
        return (folder / MARK).read_text(encoding="utf-8") or "unknown"
    except FileNotFoundError:
        return ""


def set_aside(folder: Path) -> None:
    """Move the damaged data into `set-aside/`. If this is interrupted, the next start completes it.

    Data that was set aside earlier may be the only copy of acknowledged payments. It is replaced only by the data of a
    node that has been a voter since.
    """
    new, old = folder / f"{SET_ASIDE}.new", folder / SET_ASIDE
    new.mkdir(mode=0o700, exist_ok=True)
    for name in FOLDERS:
        if (folder / name).exists():
            (folder / name).rename(new / name)
    for path in (new, folder):
        sync_path(path)
    if old.exists() and not _may_have_voted(new / JOURNAL):
        shutil.rmtree(new)
    else:
        shutil.rmtree(old, ignore_errors=True)
        new.rename(old)
        sync_path(folder)
    (folder / MARK).unlink()
    sync_path(folder)


def _may_have_voted(journal: Path) -> bool:
    """Return whether a journal may be a voter's. One that exists and cannot be read is assumed to be."""
    if not journal.exists():
        return False
    try:
        folder = SystemFolder(journal)
        key, newest = read_key(folder), segments_in(folder)[-1]
        with closing(folder.open(name_of(newest))) as file:
            *_, last = (group for group, _ in walk(file, key, newest))
            is_cut_off = has_group_behind(file, key, newest, last.place.block + last.place.blocks)
        return is_cut_off or decode_member(last.state.member).voter
    except Exception:
        return True


def mark_diverged(folder: Path, reason: str) -> None:
    """Durably mark the data folder as diverged, which prevents the node from starting."""
    write_durably(folder / DIVERGED_MARK, reason.encode())


def divergence_reason(folder: Path) -> str:
    """Return why the node may not start and what to do about it, or "" if it may start."""
    try:
        reason = (folder / DIVERGED_MARK).read_text(encoding="utf-8")
    except FileNotFoundError:
        return ""
    return (
        f"this node has stopped because its ledger differs from the other nodes' ({reason}), and it stays "
        f"down until an operator has investigated. Move everything in {folder} to another place and keep "
        "it for the investigation: with an empty folder, the node rejoins and receives the other nodes' "
        f"ledger. Only if you know that its own ledger is right: remove {folder / DIVERGED_MARK}"
    )
