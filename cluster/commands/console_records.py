"""Defines the commands of `kibubu console` that back up, import and verify the console's records."""

from __future__ import annotations

import json
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from cluster import output
from cluster.commands.shared_options import cluster_errors
from cluster.confirmation import YES, confirm, confirm_at_terminal
from cluster.environment import existing_layout
from cluster.errors import CommandError
from kibubu_shared.admin.layout import PROJECT_ROOT, REVIEW

_HOST_CONFIG = Path("/etc/kibubu/review/config.toml")
_LOCKED = "Nobody can log in until you run `kibubu console confirm-users`."
_FILE = click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
CONFIG = click.option(
    "--config",
    type=click.Path(dir_okay=False, path_type=Path),
    help="The console's configuration file. The default is this host's, or else the local cluster's.",
)


@click.command(short_help="Copy the console's records into a file.")
@_FILE
@CONFIG
def backup(file: Path, config: Path | None) -> None:
    """Copy the console's records into FILE, which must be new. The consoles may keep running."""
    done = call_console(config, "backup", str(file.absolute()))
    output.result(f"Wrote {_describe(done['rows'])} to {file}.", file=file, **done)


@click.command("import", short_help="Move a console.sqlite to PostgreSQL, or restore a backup.")
@_FILE
@CONFIG
def import_records(file: Path, config: Path | None) -> None:
    """Copy FILE, a console.sqlite or a backup, into the console's empty database. Stop all consoles first.

    All rows are copied or none, and FILE stays as it is. Repeating the command changes nothing.
    """
    done = call_console(config, "import", str(file.absolute()))
    repeated = f"{file} was imported before, so nothing was changed."
    text = repeated if done["was_imported_before"] else f"Imported {_describe(done['rows'])}."
    output.result(f"{text} {_LOCKED}" if done["is_locked"] else text, **done)


@click.command(short_help="Stop all sessions and logins until users are confirmed.")
@CONFIG
@YES
def lock(config: Path | None, *, yes: bool) -> None:
    """End all sessions and refuse logins. Run this after restoring the console's database with another tool."""
    confirm_at_terminal(f"This ends all sessions. {_LOCKED}", yes=yes)
    call_console(config, "lock")
    output.result(_LOCKED, is_locked=True)


@click.command("confirm-users", short_help="Approve the users of a restored console.")
@click.option("--disable", "names", multiple=True, metavar="NAME", help="A user who must stay out. Repeatable.")
@CONFIG
@YES
def confirm_users(names: tuple[str, ...], config: Path | None, *, yes: bool) -> None:
    """Show who could log in to the restored console, and then allow it.

    A backup does not show who was disabled after it was made, so name those users with --disable.
    """
    words = ("confirm-users", *(f"--disable={name}" for name in names))
    if not yes:
        users = call_console(config, *words, "--dry-run")["users"]
        confirm(
            "\n".join(["These users will be able to log in:", *(f"{one:20} {users[one]}" for one in users)]), yes=False
        )
    done = call_console(config, *words)
    output.result(f"Users who can log in: {len(done['users']):,}.", **done)


@click.command(short_help="Check that the console's audit log is unchanged.")
@click.option(
    "--since",
    type=click.DateTime(["%Y-%m-%dT%H:%M:%SZ", "%Y-%m-%d"]),
    metavar="TIME",
    help="Ignore older anchors, as after a restore. In UTC, such as 2027-01-31 or 2027-01-31T09:00:00Z.",
)
@CONFIG
def verify_audit_log(since: datetime | None, config: Path | None) -> None:
    """Check the console's audit log against its hash chain and its anchors in the ledger."""
    since_ns = int(since.replace(tzinfo=UTC).timestamp()) * 10**9 if since else 0
    found = call_console(config, "verify", f"--since-ns={since_ns}")
    if count := found["problem_count"]:
        raise CommandError(
            "\n".join([f"The audit log has been changed. Problems found: {count:,}.", *found["problems"]])
        )
    output.result(
        f"The hash chain of all {found['entries']:,} entries is intact. "
        f"Anchors in the ledger confirm the first {found['anchored_entries']:,}.",
        **found,
    )


def _describe(rows: dict[str, int]) -> str:
    return f"{sum(rows.values()):,} rows ({', '.join(f'{name} {count:,}' for name, count in rows.items() if count)})"


def call_console(config: Path | None, *words: str) -> dict[str, Any]:
    """Run an action of `console.maintenance`, and return its result. Raises CommandError."""
    import os
    import subprocess

    from kibubu_shared.process.extras import lacking

    if advice := lacking("console"):
        raise CommandError(advice)
    if config is None:
        with cluster_errors():
            config = _HOST_CONFIG if os.access(_HOST_CONFIG, os.R_OK) else existing_layout().config_file(REVIEW)
    done = subprocess.run(
        [sys.executable, "-m", "console.maintenance", "--config", config.absolute(), *words],
        cwd=PROJECT_ROOT, capture_output=True, text=True, check=False,
    )  # fmt: skip
    if done.returncode:
        raise CommandError(done.stderr.strip().rpartition("\n")[2] or f"it ended with code {done.returncode}")
    answer: dict[str, Any] = json.loads(done.stdout)
    return answer
