"""Runs restic, which stores the backups.

restic encrypts, uploads only what has changed, and supports both folders and S3-compatible stores. Its own environment
variables select the repository.
"""

from __future__ import annotations

import json
import re
import secrets
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from node.storage.manifest import BackupError

LOCKED_PAUSE_S = 10.0
LOCKED_TRIES_MAX = 180  # half an hour, for another host to finish removing old copies
UNREADABLE = "kibubu-unreadable"  # replaces the tag of a snapshot that cannot be loaded
_LOCKED_EXIT_CODE = 11  # since restic 0.17; earlier versions report a lock only in their message
_SKIPPED = re.compile(r'(?:could not load snapshot |Ignoring ")([0-9a-f]{8})')


class StoreLockedError(BackupError):
    """Another host has locked the restic repository."""


class ResticError(BackupError):
    """restic failed for a reason other than a lock."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    id: str  # only 8 digits, which a compromised host can choose for a snapshot of its own
    tag: str
    full_id: str = ""


class Restic:
    def create(self) -> None:
        _run("init")

    def snapshots(self) -> list[Snapshot]:
        """List the snapshots. One that restic skips with a warning is returned with the tag `UNREADABLE`."""
        done = _run("snapshots", "--json", "--no-lock")
        listed = json.loads(done.stdout) or ()
        skipped = [Snapshot(one, UNREADABLE, one) for one in _SKIPPED.findall(done.stderr)]
        return [Snapshot(one["short_id"], tag, one["id"]) for one in listed for tag in one.get("tags") or ()] + skipped

    def upload(self, folder: Path, tag: str) -> str:
        """Upload a folder as a new snapshot with this tag, and return the snapshot's ID."""
        lines = _run_in_turn("backup", "--json", "--quiet", "--force", "--tag", tag, ".", folder=folder)
        return str(json.loads(lines.splitlines()[-1])["snapshot_id"])[:8]

    def note(self, tag: str) -> None:
        """Store `tag` on a small snapshot of its own. Retagging an existing snapshot would lock out the other hosts."""
        text = f"{tag}\n{secrets.token_hex(8)}"  # A note that replaces a damaged one must not share its chunk.
        _run_in_turn("backup", "--quiet", "--force", "--stdin", "--stdin-filename", "note", "--tag", tag, text=text)

    def download(self, snapshot_id: str, folder: Path) -> None:
        _run_in_turn("restore", snapshot_id, "--target", str(folder))

    def text_of(self, snapshot_id: str, name: str) -> str:
        """Return the content of one small file in a snapshot, or "" if the snapshot has no such file."""
        is_there = f"/{name}" in _run_in_turn("ls", snapshot_id, "/").splitlines()
        return _run_in_turn("dump", snapshot_id, f"/{name}") if is_there else ""

    def remove(self, snapshot_ids: Sequence[str]) -> None:
        """Delete these snapshots and prune their data. Raise StoreLockedError instead of waiting long for a lock."""
        _run_in_turn("forget", "--prune", *snapshot_ids, tries=2)

    def check(self) -> str:
        """Read every pack file once, and return restic's errors, or "" on success.

        The check takes no lock, so that other hosts can keep storing copies. Their work can cause errors that do not
        mean damage.
        """
        try:
            _run("check", "--read-data", "--quiet", "--no-lock")
        except ResticError as error:
            return str(error)
        return ""

    def can_read(self, snapshot_id: str) -> bool:
        try:
            _run_in_turn("dump", snapshot_id, "/", output=subprocess.DEVNULL)
        except ResticError:
            return False
        return True

    def forget(self, snapshot_ids: Sequence[str]) -> None:
        """Delete the snapshots without pruning their chunks."""
        _run_in_turn("forget", *snapshot_ids)

    def rebuild_index(self) -> None:
        """Replace damaged index files, and drop missing and truncated packs from the index."""
        _run_in_turn("rebuild-index")

    def prune_fully(self) -> None:
        """Delete every unused chunk. An ordinary prune leaves some, and later copies would reuse them."""
        _run_in_turn("prune", "--max-unused", "0")


def _run_in_turn(
    *words: str,
    folder: Path | None = None,
    text: str = "",
    output: int = subprocess.PIPE,
    tries: int = LOCKED_TRIES_MAX,
) -> str:
    for _ in range(tries - 1):
        try:
            return _run(*words, folder=folder, text=text, output=output).stdout
        except StoreLockedError:
            _run("unlock")  # This removes only the locks of processes that have died.
            time.sleep(LOCKED_PAUSE_S)
    return _run(*words, folder=folder, text=text, output=output).stdout


def _run(
    *words: str, folder: Path | None = None, text: str = "", output: int = subprocess.PIPE
) -> subprocess.CompletedProcess[str]:
    # Without a cache, everything that a check reads comes from the repository.
    command = ["restic", "--no-cache", *words]
    try:
        done = subprocess.run(
            command, cwd=folder, input=text, stdout=output, stderr=subprocess.PIPE, text=True, check=False
        )
    except FileNotFoundError as error:
        raise BackupError("restic is not installed: install your distribution's restic package") from error
    if done.returncode:
        reason = " ".join(done.stderr.split())[-600:] or f"it ended with code {done.returncode}"
        is_locked = done.returncode == _LOCKED_EXIT_CODE or "already locked" in done.stderr
        raise (StoreLockedError if is_locked else ResticError)(f"restic {words[0]}: {reason}")
    return done
