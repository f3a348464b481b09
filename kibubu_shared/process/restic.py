"""Runs restic for the backups of the ledger and of the console.

restic encrypts, uploads only what has changed, and supports both folders and S3-compatible stores. Its own environment
variables select the repository.
"""

from __future__ import annotations

import json
import logging
import re
import secrets
import subprocess
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

LOCKED_PAUSE_S = 10.0
# A process that is killed on another host or in another container leaves a lock, which expires after half an hour.
LOCKED_TRIES_MAX = 186
UNREADABLE = "kibubu-unreadable"  # replaces the tag of a snapshot that cannot be loaded
_SKIPPED = re.compile(r'(?:could not load snapshot |Ignoring ")([0-9a-f]{8})')
_LOCKED_EXIT_CODE = 11  # since restic 0.17; earlier versions report a lock only in their message
_log = logging.getLogger("kibubu.backup")


class BackupError(Exception):
    """A backup cannot be taken or restored. The message gives the reason."""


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
        run("init")

    def snapshots(self) -> list[Snapshot]:
        """List the snapshots. One that restic skips with a warning is returned with the tag `UNREADABLE`."""
        done = run("snapshots", "--json", "--no-lock")
        listed = json.loads(done.stdout) or ()
        skipped = [Snapshot(one, UNREADABLE, one) for one in _SKIPPED.findall(done.stderr)]
        return [Snapshot(one["short_id"], tag, one["id"]) for one in listed for tag in one.get("tags") or ()] + skipped

    def upload(self, folder: Path, tag: str) -> str:
        """Upload a folder's content as a new snapshot with this tag, and return the snapshot's ID."""
        lines = run_in_turn("backup", "--json", "--quiet", "--force", "--tag", tag, ".", folder=folder)
        return str(json.loads(lines.splitlines()[-1])["snapshot_id"])[:8]

    def note(self, tag: str) -> None:
        """Store `tag` on a small snapshot of its own. Retagging an existing snapshot would lock out the other hosts."""
        text = f"{tag}\n{secrets.token_hex(8)}"  # A note that replaces a damaged one must not share its chunk.
        run_in_turn("backup", "--quiet", "--force", "--stdin", "--stdin-filename", "note", "--tag", tag, text=text)

    def download(self, snapshot_id: str, folder: Path) -> None:
        run_in_turn("restore", snapshot_id, "--target", str(folder))

    def text_of(self, snapshot_id: str, name: str) -> str:
        """Return the content of one small file in a snapshot, or "" if the snapshot has no such file."""
        is_there = f"/{name}" in run_in_turn("ls", snapshot_id, "/").splitlines()
        return run_in_turn("dump", snapshot_id, f"/{name}") if is_there else ""

    def remove(self, snapshot_ids: Sequence[str]) -> None:
        """Delete these snapshots and prune their data. Raise StoreLockedError instead of waiting long for a lock."""
        run_in_turn("forget", "--prune", *snapshot_ids, tries=2)

    def check(self) -> str:
        """Read every pack file once, and return restic's errors, or "" on success.

        The check takes no lock, so that other hosts can keep storing copies. Their work can cause errors that do not
        mean damage.
        """
        try:
            run("check", "--read-data", "--quiet", "--no-lock")
        except ResticError as error:
            return str(error)
        return ""

    def can_read(self, snapshot_id: str) -> bool:
        try:
            run_in_turn("dump", snapshot_id, "/", output=subprocess.DEVNULL)
        except ResticError:
            return False
        return True

    def unreadable(self, snapshot_ids: Iterable[str]) -> set[str]:
        """Check the whole repository, and return those of the snapshots that cannot be read."""
        if not (errors := self.check()):
            return set()
        _log.warning("restic found errors in the store, so each copy is now read to find the damaged ones: %s", errors)
        return {one for one in snapshot_ids if not self.can_read(one)}

    def forget(self, snapshot_ids: Sequence[str]) -> None:
        """Delete the snapshots without pruning their chunks."""
        run_in_turn("forget", *snapshot_ids)

    def rebuild_index(self) -> None:
        """Replace damaged index files, and drop missing and truncated packs from the index."""
        run_in_turn("rebuild-index")

    def prune_fully(self) -> None:
        """Delete every unused chunk. An ordinary prune leaves some, and later copies would reuse them."""
        run_in_turn("prune", "--max-unused", "0")


def is_append_only(environment: Mapping[str, str]) -> bool:
    """Return whether this host cannot delete from its repository. Raises ValueError for an invalid setting."""
    text = environment.get("KIBUBU_APPEND_ONLY", "false")
    if text not in ("true", "false"):
        raise ValueError(f"KIBUBU_APPEND_ONLY: must be true or false; is {text!r}")
    return text == "true"


def run_in_turn(
    *words: str,
    folder: Path | None = None,
    text: str = "",
    output: int = subprocess.PIPE,
    tries: int = LOCKED_TRIES_MAX,
) -> str:
    """Run restic once the repository is not locked, and return its output. Raises BackupError."""
    for _ in range(tries - 1):
        try:
            return run(*words, folder=folder, text=text, output=output).stdout
        except StoreLockedError:
            run("unlock")  # This removes only the locks of processes that have died.
            time.sleep(LOCKED_PAUSE_S)
    return run(*words, folder=folder, text=text, output=output).stdout


def run(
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
