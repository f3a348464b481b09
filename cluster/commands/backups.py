"""Defines `kibubu backup` and `restore` for the local cluster, and `kibubu backups` for a host's scheduled backups."""

from __future__ import annotations

import itertools
import json
import re
import shutil
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import click

from cluster import confirmation, output
from cluster.commands.lazy import backup_program, calls, health, processes
from cluster.commands.shared_options import FILE, PATH, require_stopped
from cluster.environment import existing_layout
from cluster.errors import CommandError, expected
from kibubu_shared.admin import progress
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.layout import NODE_IDS, PROJECT_ROOT, SMS, Layout, LayoutError

_FOLDER = click.argument("folder", type=PATH)
_GENERATION = re.compile(r"--generation \S+")
_SETTINGS = click.option(
    "--settings", type=FILE, default="/etc/kibubu/prune.env", show_default=True,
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
    backup_program.call_as_node("init")
    text = "The backup repository is created. Keep its password elsewhere: without it no copy can be read."
    output.result(text, is_made=True)


@backups.command("list")
def list_copies() -> None:
    """List the verified copies, most recent ledger first.

    A copy counts as verified once a test restore of it has succeeded.
    """
    from rich.console import Group
    from rich.table import Table

    listed = backup_program.call_as_node("list")
    copies, damaged = listed["copies"], listed["damaged_copies"]
    table = Table("copy", "of", "ledger ends (UTC)", "age", "transfers", "", box=None, pad_edge=False)
    for copy in copies:
        end = output.utc(copy["end_time_ns"])
        remark = "abandoned by a restore" if copy["is_given_up"] else ""
        table.add_row(copy["id"], copy["node"], end, copy["age"], f"{copy['transfers_total']:,}", remark)
    shown = table if copies else "The store has no verified copy of this cluster."
    output.result(Group(shown, _describe_damage(damaged)) if damaged else shown, **listed)


def _describe_damage(copy_ids: list[str]) -> str:
    return f"These copies are damaged: {', '.join(copy_ids)}. Run `kibubu backups repair`."


@backups.command()
def check() -> None:
    """Read the whole store and mark the copies that are damaged."""
    checked = backup_program.call_as_node("check")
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
    if not yes:
        confirmation.confirm(_plan_of_repair(backup_program.call_as_node("list")), yes=False)
    done = backup_program.call_as_node("repair")
    text = f"The store is repaired. Deleted copies: {', '.join(done['deleted_copies']) or 'none'}."
    output.result(f"{text}\nStore a new copy now with `systemctl start kibubu-backup`.", **done)


@backups.command(short_help="Remove old copies from an append-only store.")
@_SETTINGS
@_WORK
@click.option("--repair", "repairs", is_flag=True, help="Delete the copies that are marked as damaged instead.")
@confirmation.YES
def prune(settings: Path, work: Path, *, repairs: bool, yes: bool) -> None:
    """Remove old copies from an append-only store. Run this every hour, on a machine that the hosts cannot reach.

    A copy's age counts from the run that first saw it, so forged dates and copies do not shorten it.
    """
    if repairs:
        warning = "This permanently deletes the damaged copies. Continue only if the cluster's nodes are running."
        confirmation.confirm(warning, yes=yes)
    done = backup_program.call_for_pruning("prune-repair" if repairs else "prune", settings, work)
    output.result(f"Deleted copies: {', '.join(done['deleted_copies']) or 'none'}.", **done)


@backups.command(short_help="List when each snapshot reached an append-only store.")
@_SETTINGS
@_WORK
def arrivals(settings: Path, work: Path) -> None:
    """List each snapshot with the time at which this machine first saw it. The hosts cannot forge that time."""
    listed = backup_program.call_for_pruning("arrivals", settings, work)
    lines = [f"{one['id']}  {output.utc(one['seen_time_ns'])} UTC  {one['tag']!a}" for one in listed["snapshots"]]
    output.result("\n".join(lines) or "The store is empty.", **listed)


@backups.command("restore", short_help="Restore this host's node from a copy.")
@click.argument("copy", required=False)
@click.option("--join", is_flag=True, help="On the other hosts: restore the same copy as the first host.")
@confirmation.YES
def restore_scheduled(copy: str | None, *, join: bool, yes: bool) -> None:
    """Restore this host's node from COPY, an ID or `latest`. Its present data is moved aside. Stop all nodes first."""
    if join == (copy is not None):
        raise click.UsageError("Name a COPY on the first host, and pass --join on the others.")
    if not yes:
        plan = backup_program.call_as_node("plan", "--join" if join else f"--copy={copy}")
        copy = plan["copy"]
        confirmation.confirm(f"This replaces the ledger of {plan['node']} by copy {copy}.\n{plan['loss']}", yes=yes)
    done = backup_program.call_as_node("restore", "--join" if join else f"--copy={copy}")
    restored = f"{done['node']} is restored from copy {done['copy']}. Its previous data is in {done['kept']}."
    lines = [done["loss"], restored]
    lines.append("The node starts only with the PIN key and the master key of the cluster that was backed up.")
    lines.append("Jobs that move money stay paused until you run `kibubu rails recover` on the workstation.")
    if not join:
        lines.append("Restore with --join at each other host, before any node starts.")
    output.result("\n".join(lines), **done)


@click.command(short_help="Copy a node's ledger into a folder.")
@_FOLDER
@click.option(
    "--node",
    type=click.Choice(NODE_IDS),
    default=NODE_IDS[0],
    show_default=True,
    help="The node whose ledger is copied.",
)
@click.option("--check", is_flag=True, help="Verify the backup in FOLDER instead of taking one.")
def backup(folder: Path, node: str, *, check: bool) -> None:
    """Copy a node's ledger into FOLDER, which must be new.

    The backup of a running node lacks the last few seconds. The backup of a stopped node is complete.
    """
    if check:
        summary = _node_backup("check", folder)
    else:
        layout = _layout()
        summary = _of_node(layout, node, "take", folder, "--cluster-position", str(_cluster_position(layout)))
    output.result(summary, folder=folder, summary=summary, **_end_of(folder))
    if not check:
        click.echo(f"The backup contains no keys. Keep a separate copy of {_keys_of(layout)}.", err=True)


def _keys_of(layout: Layout) -> str:
    return f"the PIN key and the master key, which are in {layout.master_key_file.parent}"


def _end_of(folder: Path) -> dict[str, Any]:
    """Return the log position and time at which a backup ends; empty for backups of 0.1.0, which have no manifest."""
    path = folder / "manifest.json"
    manifest = json.loads(path.read_bytes()) if path.exists() else None
    return {"position": manifest["position"], "end_time_ns": manifest["timestamp_ns"]} if manifest else {}


def _cluster_position(layout: Layout) -> int:
    """Return the highest committed log position of the running nodes, or 0 if none is running."""
    running = [node for node in NODE_IDS if processes.find_process(layout.pid_file(node)) is not None]
    if not running:
        return 0
    with calls.operator_caller(layout) as caller:
        found = [health.node_status(caller, layout.api_address(node)) for node in running]
    return max((int(status.commit_position) for status in found if status), default=0)


@click.command(short_help="Restore the local cluster from a backup folder.")
@_FOLDER
@click.option(
    "--erasures",
    type=click.Path(exists=True, path_type=Path),
    multiple=True,
    help="A list of erasures, or a newer backup, whose erasures are repeated. The cluster's own list always is.",
)
@confirmation.YES
def restore(folder: Path, erasures: tuple[Path, ...], *, yes: bool) -> None:
    """Restore every node from the backup in FOLDER, ready for the next `kibubu up`.

    The nodes' present data is moved aside, but only once all restored copies are ready. If the command is interrupted,
    run it again.
    """
    layout = _layout()
    require_stopped(layout, (*NODE_IDS, SMS))
    with_ledger = next((node for node in NODE_IDS if (layout.data_dir(node) / "ledger").exists()), NODE_IDS[0])
    loss = _of_node(layout, with_ledger, "loss", folder)
    click.echo(loss)
    confirmation.confirm(f"This replaces the ledger of {', '.join(NODE_IDS)}.", yes=yes, skip_in_scripts=True)
    ready = {node: layout.data_dir(node).with_name(f"{node}.restored") for node in NODE_IDS}
    lists = [f"--erasures={path.absolute()}" for path in erasures]
    try:
        generation: list[str] = []  # The first node starts a new generation, and the others join it.
        for node, made in progress.counted("restoring", ready.items(), len(ready)):
            shutil.rmtree(made, ignore_errors=True)
            lines = _of_node(layout, node, "restore", folder, "--into", str(made), *generation, *lists)
            generation = generation or _GENERATION.findall(lines)[0].split()
            click.echo(lines.partition("\n")[0])
        kept = _swap_data_folders(layout, ready)
    except KeyboardInterrupt as error:
        raise click.ClickException("interrupted; all data is where it was") from error
    finally:
        for made in ready.values():
            shutil.rmtree(made, ignore_errors=True)
    output.result(loss=loss, generation=generation[-1], kept=kept, **_end_of(folder))
    if kept:
        click.echo(f"The previous data is kept in {', '.join(map(str, kept))}")
    click.echo(f"The nodes start only with the same keys as the backed-up cluster: {_keys_of(layout)}.", err=True)
    click.echo(f"Jobs that move money stay paused until you run `{command_name()} rails recover`.", err=True)


def _swap_data_folders(layout: Layout, ready: dict[str, Path]) -> list[Path]:
    """Replace the data folders of all nodes or of none, and return where the old data was moved."""
    kept: list[Path] = []
    with ExitStack() as undo:
        for node, made in ready.items():
            data = layout.data_dir(node)
            if data.exists():
                kept.append(data.rename(_free_name(data)))
                undo.callback(kept[-1].rename, data)
            made.rename(data)
            undo.callback(data.rename, made)
        undo.pop_all()
    return kept


def _layout() -> Layout:
    with expected(LayoutError):
        layout = existing_layout()
    if not layout.is_local:
        raise click.ClickException(
            "this command is for the local cluster; hosts take scheduled backups, and restore with `kibubu backups`"
        )
    return layout


def _free_name(data: Path) -> Path:
    names = (data.with_name(f"{data.name}-before-{number}") for number in itertools.count(1))
    return next(name for name in names if not name.exists())


def _of_node(layout: Layout, node: str, action: str, folder: Path, *options: str) -> str:
    return _node_backup(action, folder, "--config", str(layout.config_file(node)), *options)


def _node_backup(action: str, folder: Path, *options: str) -> str:
    import subprocess

    from kibubu_shared.process.extras import lacking

    if advice := lacking("node"):
        raise click.ClickException(advice)
    done = subprocess.run(
        [sys.executable, "-m", "node.backup", *options, action, str(folder.absolute())],
        cwd=PROJECT_ROOT, capture_output=True, text=True, check=False,
    )  # fmt: skip
    if done.returncode:
        raise click.ClickException(backup_program.failure_of(done))
    return done.stdout.strip()
