"""Defines `kibubu backups`, which manages the repository of a host's scheduled backups."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from cluster import confirmation, output
from cluster.errors import CommandError

_SETTINGS = click.option(
    "--settings", type=click.Path(dir_okay=False, path_type=Path), default="/etc/kibubu/prune.env", show_default=True,
    help="The file with the repository's variables, and credentials that may delete.",
)  # fmt: skip
_WORK = click.option(
    "--work", type=click.Path(file_okay=False, path_type=Path), default="/var/lib/kibubu/prune", show_default=True,
    help="The folder that records when each snapshot arrived.",
)  # fmt: skip


@click.group()
def backups() -> None:
    """Manage the store of scheduled backups, as root on a host."""


@backups.command(short_help="Create the backup repository.")
def init() -> None:
    """Create the repository that /etc/kibubu/backup.env names. Run this once, on one host."""
    from cluster.operations.backups import call_as_node

    call_as_node("init")
    output.result(
        "The backup repository is created. Keep its password elsewhere: without it no copy can be read.", is_made=True
    )


@backups.command("list")
def list_copies() -> None:
    """List the verified copies, most recent ledger first.

    A copy counts as verified once a test restore of it has succeeded.
    """
    from rich.console import Group
    from rich.table import Table

    from cluster.operations.backups import call_as_node

    listed = call_as_node("list")
    copies, damaged = listed["copies"], listed["damaged_copies"]
    table = Table("copy", "of", "ledger ends (UTC)", "age", "transfers", "", box=None, pad_edge=False)
    for copy in copies:
        end = f"{datetime.fromtimestamp(copy['end_time_ns'] // 1_000_000_000, UTC):%Y-%m-%d %H:%M:%S}"
        remark = "abandoned by a restore" if copy["is_given_up"] else ""
        table.add_row(copy["id"], copy["node"], end, copy["age"], f"{copy['transfers_total']:,}", remark)
    shown = table if copies else "The store has no verified copy of this cluster."
    output.result(Group(shown, _describe_damage(damaged)) if damaged else shown, **listed)


def _describe_damage(copy_ids: list[str]) -> str:
    return f"These copies are damaged: {', '.join(copy_ids)}. Run `kibubu backups repair`."


@backups.command()
def check() -> None:
    """Read the whole store and mark the copies that are damaged."""
    from cluster.operations.backups import call_as_node

    checked = call_as_node("check")
    if checked["damaged_copies"]:
        raise CommandError(_describe_damage(checked["damaged_copies"]))
    output.result(f"Every copy can be read ({len(checked['copies'])} in all).", **checked)


def _plan_of_repair(listed: dict[str, Any]) -> str:
    damaged, other_count = listed["damaged_copies"], len(listed["copies"])
    if not damaged:
        return "This rebuilds the store's index. No copy is marked as damaged, so none is deleted."
    left = f"Copies that stay: {other_count}." if other_count else "The store has NO other copy of this cluster."
    return f"This rebuilds the store's index and permanently deletes the damaged copies {', '.join(damaged)}. {left}"


@backups.command(short_help="Delete the damaged copies, so that backups succeed again.")
@confirmation.YES
def repair(*, yes: bool) -> None:
    """Delete the damaged copies, so that new backups succeed again."""
    from cluster.operations.backups import call_as_node

    if not yes:
        confirmation.confirm(_plan_of_repair(call_as_node("list")), yes=False)
    done = call_as_node("repair")
    output.result(
        f"The store is repaired. Deleted copies: {', '.join(done['deleted_copies']) or 'none'}.\n"
        "Store a new copy now with `systemctl start kibubu-backup`.",
        **done,
    )


@backups.command(short_help="Remove old copies from an append-only store.")
@_SETTINGS
@_WORK
@click.option("--repair", "repairs", is_flag=True, help="Delete the copies that are marked as damaged instead.")
@confirmation.YES
def prune(settings: Path, work: Path, *, repairs: bool, yes: bool) -> None:
    """Remove old copies from an append-only store. Run this every hour, on a machine that the hosts cannot reach.

    A copy's age counts from the run that first saw it, so forged dates and copies do not shorten it.
    """
    from cluster.operations.backups import call_for_pruning

    if repairs:
        warning = "This permanently deletes the damaged copies. Continue only if the cluster's nodes are running."
        confirmation.confirm(warning, yes=yes)
    done = call_for_pruning("prune-repair" if repairs else "prune", settings, work)
    output.result(f"Deleted copies: {', '.join(done['deleted_copies']) or 'none'}.", **done)


@backups.command(short_help="List when each snapshot reached an append-only store.")
@_SETTINGS
@_WORK
def arrivals(settings: Path, work: Path) -> None:
    """List each snapshot with the time at which this machine first saw it. The hosts cannot forge that time."""
    from cluster.operations.backups import call_for_pruning

    listed = call_for_pruning("arrivals", settings, work)
    lines = [
        f"{one['id']}  {datetime.fromtimestamp(one['seen_time_ns'] // 1_000_000_000, UTC):%F %T} UTC  {one['tag']!a}"
        for one in listed["snapshots"]
    ]
    output.result("\n".join(lines) or "The store is empty.", **listed)


@backups.command(short_help="Restore this host's node from a copy.")
@click.argument("copy", required=False)
@click.option("--join", is_flag=True, help="On the other hosts: restore the same copy as the first host.")
@confirmation.YES
def restore(copy: str | None, *, join: bool, yes: bool) -> None:
    """Restore this host's node from COPY, an ID or `latest`. Its present data is moved aside. Stop all nodes first."""
    from cluster.operations.backups import call_as_node

    if join == (copy is not None):
        raise click.UsageError("Name a COPY on the first host, and pass --join on the others.")
    if not yes:
        plan = call_as_node("plan", "--join" if join else f"--copy={copy}")
        copy = plan["copy"]
        confirmation.confirm(f"This replaces the ledger of {plan['node']} by copy {copy}.\n{plan['loss']}", yes=yes)
    done = call_as_node("restore", "--join" if join else f"--copy={copy}")
    lines = [
        done["loss"],
        f"{done['node']} is restored from copy {done['copy']}. Its previous data is in {done['kept']}.",
    ]
    lines.append("The node starts only with the PIN key and the master key of the cluster that was backed up.")
    lines.append("Jobs that move money stay paused until you run `kibubu rails recover` on the workstation.")
    if not join:
        lines.append("Restore with --join at each other host, before any node starts.")
    output.result("\n".join(lines), **done)
