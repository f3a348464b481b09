"""Runs the backup program: on a host as its timer does, or on the machine that prunes an append-only store."""

from __future__ import annotations

import json
import os
import pwd
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

from cluster.errors import CommandError
from kibubu_shared.process.extras import lacking

USER = "kibubu-node"
VARIABLES = Path("/etc/kibubu/backup.env")
CONFIG = Path("/etc/kibubu/node/config.toml")
WORK = Path("/var/lib/kibubu/backup")
CACHE = Path("/var/cache/kibubu/node")
_LINE = re.compile(r"""(\w+)=(?:'([^']*)'|"([^"\\]*)"|([^\s'"\\]*))""", re.ASCII)


def call_as_node(action: str, *options: str) -> dict[str, Any]:
    try:
        user = pwd.getpwnam(USER)
    except KeyError as error:
        raise CommandError(f"there is no user {USER}: this command is for a host that has a node") from error
    if os.geteuid() != 0:
        raise CommandError(f"only root can read {VARIABLES}")
    variables = {"PATH": os.environ.get("PATH", os.defpath), "KIBUBU_CACHE": str(CACHE)} | variables_in(VARIABLES)
    if not WORK.exists():  # systemd makes it with the first backup.
        WORK.mkdir(mode=0o700, parents=True)
        os.chown(WORK, user.pw_uid, user.pw_gid)
    done = subprocess.run(
        [sys.executable, "-m", "node.backups", "--config", CONFIG, "--work", WORK, *options, action],
        user=user.pw_uid, group=user.pw_gid, extra_groups=(), umask=0o077, env=variables, cwd="/",
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    return _answer_in(done)


def call_for_pruning(action: str, settings: Path, work: Path) -> dict[str, Any]:
    """Run an action as the present user, with the variables in the file `settings`."""
    variables = {"PATH": os.environ.get("PATH", os.defpath)} | variables_in(settings)
    command = [sys.executable, "-m", "node.backups", "--work", str(work.absolute()), action]
    return _answer_in(subprocess.run(command, env=variables, cwd="/", capture_output=True, text=True, check=False))


def _answer_in(done: subprocess.CompletedProcess[str]) -> dict[str, Any]:
    if done.returncode:
        raise CommandError(failure_of(done))
    answer: dict[str, Any] = json.loads(done.stdout)
    return answer


def failure_of(done: subprocess.CompletedProcess[str]) -> str:
    if "ModuleNotFoundError" in done.stderr and (advice := lacking("node")):
        return advice
    last_line = done.stderr.strip().rpartition("\n")[2].removeprefix("kibubu backup: ")
    return last_line or f"it ended with code {done.returncode}"


def variables_in(path: Path) -> dict[str, str]:
    """Parse an environment file.

    Only syntax that systemd and a shell read alike is allowed, so no password is ambiguous.
    """
    try:
        lines = path.read_text(encoding="utf-8").splitlines()
    except (OSError, ValueError) as error:
        raise CommandError(
            f"{path} names the store (docs/operate/hosts/backups.md), and cannot be read: {error}"
        ) from error
    variables = {}
    for number, line in enumerate(map(str.strip, lines), 1):
        if line and not line.startswith(("#", ";")):
            found = _LINE.fullmatch(line)
            if found is None:
                raise CommandError(f"{path}, line {number}: must be NAME=value or NAME='value'")
            variables[found[1]] = found[2] or found[3] or found[4] or ""
    return variables
