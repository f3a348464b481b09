"""Defines `kibubu backup` and `restore` for the local cluster. Hosts use scheduled backups instead (backups.py)."""

from __future__ import annotations

import json
import re
import shutil
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import click

from cluster import confirmation, output
from cluster.environment import existing_layout
from kibubu_shared.admin import progress
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.layout import NODE_IDS, PROJECT_ROOT, SMS, Layout, LayoutError

_FOLDER = click.argument("folder", type=click.Path(path_type=Path))
_GENERATION = re.compile(r"--generation \S+")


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
    from kibubu_shared.admin.calls import operator_caller
    from kibubu_shared.admin.nodes import processes
    from kibubu_shared.admin.nodes.health import node_status

    running = [node for node in NODE_IDS if processes.find_process(layout.pid_file(node)) is not None]
    if not running:
        return 0
    with operator_caller(layout) as caller:
        found = [node_status(caller, layout.api_address(node)) for node in running]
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
    from kibubu_shared.admin.nodes import processes

    layout = _layout()
    running = [name for name in (*NODE_IDS, SMS) if processes.find_process(layout.pid_file(name)) is not None]
    if running:
        raise click.ClickException(f"{', '.join(running)} still running; stop the cluster with `kibubu down` first")
    with_ledger = next((node for node in NODE_IDS if (layout.data_dir(node) / "ledger").exists()), NODE_IDS[0])
    loss = _of_node(layout, with_ledger, "loss", folder)
    click.echo(loss)
    confirmation.confirm(f"This replaces the ledger of {', '.join(NODE_IDS)}.", yes=yes, scripts_go_on=True)
    ready = {node: layout.data_dir(node).with_name(f"{node}.restored") for node in NODE_IDS}
    lists = [f"--erasures={path.absolute()}" for path in erasures]
    try:
        generation: list[str] = []  # The first node starts a new generation, and the others join it.
        for node, made in progress.counted("restoring", ready.items(), len(ready)):
            shutil.rmtree(made, ignore_errors=True)
            lines = _of_node(layout, node, "restore", folder, "--into", str(made), *generation, *lists)
            generation = generation or _GENERATION.findall(lines)[0].split()
            click.echo(lines.partition("\n")[0])
        kept = _take_places(layout, ready)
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


def _take_places(layout: Layout, ready: dict[str, Path]) -> list[Path]:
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
    try:
        layout = existing_layout()
    except LayoutError as error:
        raise click.ClickException(str(error)) from error
    if not layout.is_local:
        raise click.ClickException(
            "this command is for the local cluster; hosts take scheduled backups, and restore with `kibubu backups`"
        )
    return layout


def _free_name(data: Path) -> Path:
    number = 1
    while (aside := data.with_name(f"{data.name}-before-{number}")).exists():
        number += 1
    return aside


def _of_node(layout: Layout, node: str, action: str, folder: Path, *options: str) -> str:
    return _node_backup(action, folder, "--config", str(layout.config_file(node)), *options)


def _node_backup(action: str, folder: Path, *options: str) -> str:
    import subprocess

    from cluster.operations.backups import failure_of
    from kibubu_shared.process.extras import lacking

    if advice := lacking("node"):
        raise click.ClickException(advice)
    done = subprocess.run(
        [sys.executable, "-m", "node.backup", *options, action, str(folder.absolute())],
        cwd=PROJECT_ROOT, capture_output=True, text=True, check=False,
    )  # fmt: skip
    if done.returncode:
        raise click.ClickException(failure_of(done))
    return done.stdout.strip()
