"""Defines `kibubu hsm`, which wraps a cluster's keys with a hardware security module."""

from __future__ import annotations

from pathlib import Path

import click

from cluster import confirmation, output
from cluster.commands.shared_options import cluster_errors
from cluster.environment import existing_layout
from cluster.errors import CommandError

_PLAN = click.argument(
    "plan_file", metavar="[PLAN]", required=False, type=click.Path(path_type=Path, exists=True, dir_okay=False)
)


@click.group(short_help="Manage the wrapping of keys by a hardware security module.")
def hsm() -> None:
    """Protect the PIN keys and the master key with a hardware security module (HSM), through PKCS#11.

    The commands change the keys in the folder of PLAN, or without PLAN those of the local cluster. The file hsm.toml in
    that folder describes the HSM and names the file that holds its PIN.
    """


def _check_label(_ctx: click.Context, _param: click.Parameter, label: str) -> str:
    if not label or not label.isprintable() or label != label.strip():
        raise click.BadParameter("must be printable text that neither begins nor ends with a space")
    return label


@hsm.command(short_help="Replace the key files with wrapped ones.")
@_PLAN
@click.option(
    "--key", "label", required=True, metavar="LABEL", callback=_check_label, help="The label of an AES key in the HSM."
)
@click.option("--create-key", is_flag=True, help="First generate that key in the HSM. It cannot be exported.")
@confirmation.YES
def wrap(plan_file: Path | None, label: str, *, create_key: bool, yes: bool) -> None:
    """Replace the key files with files that only the HSM can unwrap.

    Files that are already wrapped are wrapped again with the given key.
    """
    warning = f"Afterwards the nodes start only while the HSM has the key {label!r}. Keep a way to recover that key."
    _rewrite(plan_file, label, warning, create_key=create_key, yes=yes)


@hsm.command(short_help="Replace wrapped key files with plain ones.")
@_PLAN
@confirmation.YES
def unwrap(plan_file: Path | None, *, yes: bool) -> None:
    """Replace the wrapped key files with plain ones, for example to move to another HSM."""
    _rewrite(plan_file, None, "This writes the PIN keys and the master key to disk unencrypted.", yes=yes)


def _rewrite(plan_file: Path | None, label: str | None, warning: str, *, yes: bool, create_key: bool = False) -> None:
    from cluster.host import generation
    from cluster.host.keys import require_hsm_settings
    from cluster.host.plan import read_plan
    from kibubu_shared.admin.access.key_wrapping import KeyFolder

    with cluster_errors():
        plan = read_plan(plan_file) if plan_file else None
        if plan is not None:
            generation.make(plan)  # Find mistakes in the plan before any key file changes.
            if label is not None:
                require_hsm_settings(plan)
        folder = KeyFolder(plan.folder if plan else _stopped_home())
        confirmation.confirm(warning, yes=yes)
        files = folder.rewrite(label, create_key=create_key)
        if plan is not None:
            generation.make(plan)
    lines = [f"{'unwrapped' if label is None else 'wrapped'} {path}" for path in files]
    step = "install the bundles, and run `kibubu host check` on each node" if plan else "kibubu up"
    output.result("\n".join([*lines, f"next: {step}"]), files=files, label=label)


def _stopped_home() -> Path:
    """Return the local cluster's home. It must be stopped, because only `kibubu up` gives the nodes hsm.toml."""
    from kibubu_shared.admin.nodes import processes

    layout = existing_layout()
    if not layout.is_local:
        raise click.UsageError("PLAN: missing; a cluster on other machines has its keys in the plan's folder")
    if running := [name for name in layout.node_ids if processes.find_process(layout.pid_file(name))]:
        raise CommandError(f"{', '.join(running)} still running; stop the cluster with `kibubu down` first")
    return layout.home
