"""Defines `kibubu console`, which manages the web console's users, and backs up, imports and verifies its records."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path
from typing import Any

import click

from cluster import output
from cluster.commands.api_keys import daily_limit, key_account
from cluster.commands.lazy import console_users, credentials, keys_pb2, plan_state, proposals
from cluster.commands.shared_options import AS, FILE, IN_CURRENCY, caller_as, cluster_errors, number_option, utc_ns
from cluster.confirmation import YES, confirm, confirm_at_terminal
from cluster.environment import existing_layout
from cluster.errors import CommandError
from kibubu_shared.admin.layout import PROJECT_ROOT, REVIEW, Layout
from kibubu_shared.admin.vocabulary import CONSOLE_ROLES, INVITATION_DAYS, RIGHT_NAMES

_HOST_CONFIG = Path("/etc/kibubu/review/config.toml")
_LOCKED = "Nobody can log in until you run `kibubu console confirm-users`."
_FILE = click.argument("file", type=FILE)
CONFIG_HELP = "The console's configuration file. The default is this host's, or else the local cluster's."
CONSOLE_CONFIG = click.option("--config", type=FILE, help=CONFIG_HELP)


@click.group()
def console() -> None:
    """Manage the users and the records of the web console.

    Users are customer care, analysts, finance, operations, auditors, compliance officers and the staff of businesses.
    """


@console.command("backup", short_help="Copy the console's records into a file.")
@_FILE
@CONSOLE_CONFIG
def backup_records(file: Path, config: Path | None) -> None:
    """Copy the console's records into FILE, which must be new. The consoles may keep running."""
    done = call_console(config, "backup", str(file.absolute()))
    output.result(f"Wrote {_describe(done['rows'])} to {file}.", file=file, **done)


@console.command("import", short_help="Move a console.sqlite to PostgreSQL, or restore a backup.")
@_FILE
@CONSOLE_CONFIG
def import_records(file: Path, config: Path | None) -> None:
    """Copy FILE, a console.sqlite or a backup, into the console's empty database. Stop all consoles first.

    All rows are copied or none, and FILE stays as it is. Repeating the command changes nothing.
    """
    done = call_console(config, "import", str(file.absolute()))
    repeated = f"{file} was imported before, so nothing was changed."
    text = repeated if done["was_imported_before"] else f"Imported {_describe(done['rows'])}."
    output.result(f"{text} {_LOCKED}" if done["is_locked"] else text, **done)


@console.command(short_help="Stop all sessions and logins until users are confirmed.")
@CONSOLE_CONFIG
@YES
def lock(config: Path | None, *, yes: bool) -> None:
    """End all sessions and refuse logins. Run this after restoring the console's database with another tool."""
    confirm_at_terminal(f"This ends all sessions. {_LOCKED}", yes=yes)
    call_console(config, "lock")
    output.result(_LOCKED, is_locked=True)


@console.command("confirm-users", short_help="Approve the users of a restored console.")
@click.option("--disable", "names", multiple=True, metavar="NAME", help="A user who must stay out. Repeatable.")
@CONSOLE_CONFIG
@YES
def confirm_users(names: tuple[str, ...], config: Path | None, *, yes: bool) -> None:
    """Show who could log in to the restored console, and then allow it.

    A backup does not show who was disabled after it was made, so name those users with --disable.
    """
    words = ("confirm-users", *(f"--disable={name}" for name in names))
    if not yes:
        users = call_console(config, *words, "--dry-run")["users"]
        lines = ["These users will be able to log in:", *(f"{one:20} {users[one]}" for one in users)]
        confirm("\n".join(lines), yes=False)
    done = call_console(config, *words)
    output.result(f"Users who can log in: {len(done['users']):,}.", **done)


@console.command("verify-audit-log", short_help="Check that the console's audit log is unchanged.")
@click.option(
    "--since",
    type=click.DateTime(["%Y-%m-%dT%H:%M:%SZ", "%Y-%m-%d"]),
    metavar="TIME",
    help="Ignore older anchors, as after a restore. In UTC, such as 2027-01-31 or 2027-01-31T09:00:00Z.",
)
@CONSOLE_CONFIG
def verify_audit_log(since: datetime | None, config: Path | None) -> None:
    """Check the console's audit log against its hash chain and its anchors in the ledger."""
    found = call_console(config, "verify", f"--since-ns={utc_ns(since)}")
    if count := found["problem_count"]:
        lines = [f"The audit log has been changed. Problems found: {count:,}.", *found["problems"]]
        raise CommandError("\n".join(lines))
    output.result(
        f"The hash chain of all {found['entries']:,} entries is intact. "
        f"Anchors in the ledger confirm the first {found['anchored_entries']:,}.",
        **found,
    )


def _describe(rows: dict[str, int]) -> str:
    return f"{sum(rows.values()):,} rows ({', '.join(f'{name} {count:,}' for name, count in rows.items() if count)})"


def call_console(config: Path | None, *words: str) -> dict[str, Any]:
    """Run an action of `console.maintenance`, and return its result. Raises CommandError."""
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


@console.command(short_help="Invite a user, or reset a user's login.")
@click.argument("name")
@click.option("--role", type=click.Choice(CONSOLE_ROLES), required=True, help="The user's role.")
@click.option("--business", default="", help="With --role business: the business's short name, such as mama-mboga.")
@click.option(
    "--account", "accounts", multiple=True, help="With --role business: an account, such as till:123456. Repeatable."
)
@click.option(
    "--right",
    "rights",
    multiple=True,
    type=click.Choice(RIGHT_NAMES),
    help="With --role business: a right. The default is all.",
)
@click.option(
    "--daily-max",
    "daily_limits",
    multiple=True,
    metavar="AMOUNT",
    help="With --role business: the user's daily limit, in --currency or as 5000/UGX. Repeatable.",
)
@number_option("--valid-days", within=(1, 3_650), default=INVITATION_DAYS, help="How long the invitation can be used.")
@IN_CURRENCY
@AS
def invite(
    name: str,
    role: str,
    business: str,
    accounts: Sequence[str],
    rights: Sequence[str],
    daily_limits: Sequence[str],
    valid_days: int,
    currency: str,
    person: str,
) -> None:
    """Print an invitation code, with which NAME chooses a password and a second factor.

    The code is stored nowhere. Inviting an existing user again invalidates their password and second factor.
    """
    is_business = role == console_users.BUSINESS
    if is_business != bool(business and accounts) or (not is_business and (business or accounts or rights)):
        raise click.UsageError("--business and --account go with --role business, which needs both")
    if daily_limits and not is_business:
        raise click.UsageError("--daily-max goes with --role business")
    token, proposal_id = console_users.new_token(), ""
    with cluster_errors(console_users.ConsoleUserError):
        layout = _layout()
        if is_business:
            granted = [credentials.KEY_RIGHTS[right] for right in {"read", *(rights or RIGHT_NAMES)}]
            key = keys_pb2.Key(business=business, rights=granted)
            key.accounts.extend([key_account(one, currency) for one in accounts])
            key.daily_max_minor.update(daily_limit(one, currency) for one in daily_limits)
            with caller_as(person) as caller:
                proposal_id = credentials.invite_to_business(layout, caller, name, token, key, valid_days=valid_days)
        else:
            credentials.invite_user(layout, name, role, token, valid_days=valid_days)
    output.result(token, name=name, role=role, invitation=token)
    if proposal_id:
        output.result(proposals.pending_report(f"the key of {name}", proposal_id))


@console.command(short_help="Remove a user.")
@click.argument("name")
@AS
@YES
def remove(name: str, person: str, *, yes: bool) -> None:
    """End the logins of NAME and revoke their certificate."""
    with caller_as(person, console_users.ConsoleUserError) as caller:
        layout = _layout()
        confirm_at_terminal(f"This ends the logins of {name} and revokes their certificate.", yes=yes)
        credentials.remove_user(layout, caller, name)
    output.result(f"{name} may no longer log in", name=name, removed=True)


@console.command("people")
def list_people() -> None:
    """List the users and their roles."""
    with cluster_errors(console_users.ConsoleUserError):
        found = sorted(console_users.read_people(existing_layout().people_file).items())
    rows = [{"name": name, "role": one.role, "business": one.business, "is_demo": one.is_demo} for name, one in found]
    lines = [f"{name:20} {one.role} {one.business}".strip() + " (demo)" * one.is_demo for name, one in found]
    output.result("\n".join(lines) or "nobody", people=rows)


def _layout() -> Layout:
    return check_user_files(existing_layout())


def check_user_files(layout: Layout) -> Layout:
    """Raise unless the console's users can be changed from here, and say how a change reaches a remote console."""
    plan_state.require_plan_folder(layout)
    if not layout.is_local:
        click.echo(f"to apply this change to the console, {plan_state.INSTALL_BUNDLES_HINT}", err=True)
    return layout
