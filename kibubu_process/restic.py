"""Runs restic for the backups of the ledger and of the console. Its own environment variables select the repository."""

from __future__ import annotations

import json
import subprocess
import time
from pathlib import Path

LOCKED_PAUSE_S = 10.0
LOCKED_TRIES_MAX = 180  # half an hour, for another host to finish removing old copies
_LOCKED_EXIT_CODE = 11  # since restic 0.17; earlier versions report a lock only in their message


class BackupError(Exception):
    """A backup cannot be taken or restored. The message gives the reason."""


class StoreLockedError(BackupError):
    """Another host has locked the restic repository."""


class ResticError(BackupError):
    """restic failed for a reason other than a lock."""


def upload(folder: Path, tag: str) -> str:
    """Upload a folder's content as a new snapshot with this tag, and return the snapshot's ID."""
    lines = run_in_turn("backup", "--json", "--quiet", "--force", "--tag", tag, ".", folder=folder)
    return str(json.loads(lines.splitlines()[-1])["snapshot_id"])[:8]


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
