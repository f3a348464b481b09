"""Defines `kibubu doctor`, which looks for problems and says what to do about each."""

from __future__ import annotations

from pathlib import Path

import click

from cluster import output
from cluster.commands.on_host import is_on_host
from cluster.commands.shared_options import cluster_errors
from cluster.environment import existing_layout
from cluster.errors import CommandError


@click.command(short_help="Check the installation, and say how to fix each problem.")
@click.option(
    "--plan", "plan_file", type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="With --cluster: the plan that lists the processes. The default is plan.toml beside the cluster's file.",
)  # fmt: skip
def doctor(plan_file: Path | None) -> None:
    """Check that customers can register and pay, that jobs progress, and that backups are recent.

    It also checks clocks, certificates, disk space, processes, providers and settings, and changes nothing. It examines
    the local cluster, the cluster named by --cluster, or on a production host only that host. It exits with 1 if it
    finds a problem, but not for a warning.
    """
    from cluster.host import doctor as checks
    from cluster.host import services
    from cluster.host.findings import PROBLEM
    from cluster.host.plan import read_plan

    with cluster_errors():
        layout = None if is_on_host() else existing_layout()
        if layout is not None and not layout.is_local:
            usual = layout.home / "plan.toml"
            plan = read_plan(plan_file or usual) if plan_file or usual.exists() else None
            findings = checks.of_remote_cluster(layout, plan)
        elif plan_file is not None:
            raise click.UsageError("--plan: needs --cluster")
        else:
            findings = checks.of_local_cluster(layout) if layout else checks.of_host(services.ROOT)
    topics = list(dict.fromkeys(finding.topic for finding in findings))
    findings.sort(key=lambda finding: topics.index(finding.topic))
    output.result("\n".join(map(str, findings)), findings=findings)
    if failed := dict.fromkeys(finding.topic for finding in findings if finding.level == PROBLEM):
        raise CommandError(f"found problems with: {', '.join(failed)}")
