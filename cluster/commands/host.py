"""Defines `kibubu host`, which installs and manages a cluster on the operator's own machines."""

from __future__ import annotations

import os
from pathlib import Path
from typing import BinaryIO

import click

from cluster import confirmation, errors, output
from cluster.commands.keys import HOST_COMMANDS, PLAN
from cluster.commands.lazy import bootstrap, calls, generation, host_plan, initial_data
from cluster.commands.shared_options import AS, EXISTING_FILE, caller_as, cluster_errors, wait_option
from cluster.environment import existing_layout
from kibubu_shared.admin.layout import CLUSTER_VARIABLE

_ROOT = click.option(
    "--root", type=click.Path(path_type=Path, file_okay=False, resolve_path=True), default="/",
    help="Treat this folder as the host's /, for example to build an image. No users are created.",
)  # fmt: skip


@click.group(commands=HOST_COMMANDS)
def host() -> None:
    """Install and run a cluster on your own machines."""


def _report(made: generation.GeneratedFiles) -> None:
    for warning in made.warnings:
        click.echo(f"warning: {warning}", err=True)
    lines = [f"wrote {path}" for path in made.written]
    lines += [f"{name} is no longer in the plan; run `kibubu certificate revoke {name}`" for name in made.unplanned]
    if made.requests:
        folder = made.requests[0].parent
        lines.append(
            f"have your certificate authority sign the {len(made.requests)} requests in {folder}, then run "
            "`kibubu host accept`"
        )
    text = "\n".join(lines) or "nothing has changed"
    output.result(text, written=made.written, requests=made.requests, unplanned=made.unplanned)


@host.command(short_help="Make certificates and host bundles from a plan.")
@PLAN
@click.option("--new", "is_new", is_flag=True, help="Create the certificate authority and the keys of a new cluster.")
def make(plan_file: Path, *, is_new: bool) -> None:
    """Create certificates, a bundle for each host and a folder for each staff member, in the folder of PLAN."""
    with cluster_errors():
        _report(generation.make(host_plan.read_plan(plan_file), is_new=is_new))


@host.command(short_help="Import certificates signed by your own CA.")
@PLAN
@click.argument("answers", metavar="CERTIFICATE...", type=EXISTING_FILE, nargs=-1, required=True)
@click.option(
    "--authority", type=EXISTING_FILE, help="The CA certificates to trust, up to the root. Required the first time."
)
def accept(plan_file: Path, answers: tuple[Path, ...], authority: Path | None) -> None:
    """Check and import the certificates that your own certificate authority (CA) has signed, and create the bundles."""
    from cluster.host import certificate_signing

    with cluster_errors():
        plan = host_plan.read_plan(plan_file)
        accepted = certificate_signing.accept_signed(plan, answers, authority)
        output.result(f"accepted {', '.join(accepted)}", accepted=accepted)
        _report(generation.make(plan))


@host.command()
@click.argument("file", metavar="BUNDLE", type=click.File("rb"))
@click.option(
    "--overwrite", is_flag=True, help="Also overwrite files that were edited by hand or installed by a newer bundle."
)
@_ROOT
def install(file: BinaryIO, root: Path, *, overwrite: bool) -> None:
    """Install a bundle on this host.

    This creates users, folders and systemd units, and installs the files of BUNDLE (- reads it from standard input). It
    does not start or stop any service.
    """
    from cluster.host import installing
    from cluster.host.bundle import installed, unpack

    with cluster_errors():
        bundle, is_first = unpack(file.read()), installed(root) is None
        changed = installing.install(bundle, root, overwrite=overwrite)
    name = bundle.manifest.host
    steps = ["kibubu host check"] if is_first else installing.next_steps(changed, bundle.manifest)
    text = f"{name}: {len(changed)} of its files changed" + "".join(f"\n  next: {step}" for step in steps)
    output.result(text, host=name, changed=changed, next_steps=steps)


@host.command()
@_ROOT
def check(root: Path) -> None:
    """Check this host's setup.

    This checks the clock, disk, host names, ports, certificates, file modes and settings, and explains how to fix each
    problem.
    """
    from cluster.host import checking

    with cluster_errors():
        findings = checking.check(root)
    output.result("\n".join(map(str, findings)), findings=findings)
    if topics := dict.fromkeys(finding.topic for finding in findings if finding.level == checking.PROBLEM):
        raise errors.CommandError(f"this host is not ready: {', '.join(topics)}")


@host.command(short_help="Initialise a new cluster.")
@wait_option(300, "Wait this long for all nodes to answer. Their first start is slow, because it compiles code.")
@AS
def begin(wait_s: int, person: str) -> None:
    """Initialise the cluster named by --cluster. Run this only once.

    It allows the new nodes to vote, creates the system accounts, and applies the plan's profile.
    """
    from kibubu_shared.process.config import ConfigError

    if not os.environ.get(CLUSTER_VARIABLE):
        raise click.UsageError("--cluster: missing, must be the cluster.toml that `kibubu host make` wrote")
    with caller_as(person, initial_data.SeedError, ConfigError) as caller:
        layout = existing_layout()
        bootstrap.begin(layout, caller, wait_s, click.echo)
    text = f"the cluster is initialised on {', '.join(layout.node_ids)}, with the system accounts of {layout.currency}"
    output.result(text, nodes=layout.node_ids, currency=layout.currency)


@host.command(short_help="Prepare a replacement for a lost host.")
@PLAN
@click.argument("name", metavar="HOST")
@confirmation.YES
@AS
def replace(plan_file: Path, name: str, person: str, *, yes: bool) -> None:
    """Revoke the certificates of a lost HOST, and create a bundle for the machine that replaces it."""
    from kibubu_shared.admin.remote_layout import read_cluster_file

    with cluster_errors():
        plan = host_plan.read_plan(plan_file)
        with calls.operator_caller(read_cluster_file(plan.cluster_file), person) as caller:
            bootstrap.refuse_unless_lost(plan, caller, name)
            confirmation.confirm(f"This permanently revokes every certificate of {name}.", yes=yes)
            bootstrap.revoke_all(plan, caller, name, person, click.echo)
        _report(generation.make(plan))


@host.command()
@click.argument("version")
@_ROOT
def use(version: str, root: Path) -> None:
    """Switch this host to another installed release.

    The services run /opt/kibubu/VERSION from their next start. The command first checks that this release can read
    their settings and the ledger.
    """
    from cluster.host import releases

    with cluster_errors():
        warning = releases.use(version, root)
    text = f"services run {version} from their next start on\n{warning}".strip()
    output.result(text, version=version, warning=warning)
