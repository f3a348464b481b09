"""Stores the ledger's backups with restic.

restic encrypts, uploads only what has changed, and supports both folders and S3-compatible stores. Its own environment
variables select the repository.
"""

from __future__ import annotations

import json
import re
import secrets
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from kibubu_process.restic import ResticError, run, run_in_turn, upload

UNREADABLE = "kibubu-unreadable"  # replaces the tag of a snapshot that cannot be loaded
_SKIPPED = re.compile(r'(?:could not load snapshot |Ignoring ")([0-9a-f]{8})')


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
        return upload(folder, tag)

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

    def forget(self, snapshot_ids: Sequence[str]) -> None:
        """Delete the snapshots without pruning their chunks."""
        run_in_turn("forget", *snapshot_ids)

    def rebuild_index(self) -> None:
        """Replace damaged index files, and drop missing and truncated packs from the index."""
        run_in_turn("rebuild-index")

    def prune_fully(self) -> None:
        """Delete every unused chunk. An ordinary prune leaves some, and later copies would reuse them."""
        run_in_turn("prune", "--max-unused", "0")
