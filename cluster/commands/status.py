"""Defines `kibubu status`, which checks a cluster's health, and `kibubu verify`, which checks its ledger."""

from __future__ import annotations

import sys

import click

from cluster import output
from cluster.commands.shared_options import usual_caller
from cluster.environment import existing_layout

_PASSES_S = 1.0  # `status` does not report trouble that ends within this time


@click.command()
@click.option("--check", is_flag=True, help="Exit with 1 unless all nodes are healthy and have the same settings.")
def status(*, check: bool) -> None:
    """Show the health of the nodes and the other processes.

    For each node this shows the role, term, log positions, lag, hash, transfers per second and storage. It also shows
    which other processes are running and whether payments succeed.
    """
    from cluster.operations import inspection
    from kibubu_shared.admin.nodes import processes
    from kibubu_shared.admin.nodes.diagnosis import node_statuses, wait_for_healthy_nodes
    from kibubu_shared.admin.nodes.settings_drift import setting_lines

    with usual_caller() as caller:
        layout = existing_layout()
        found = node_statuses(layout, caller)
        output.result(inspection.status_table(layout, found), nodes=found)
        output.result(inspection.services_line(layout))
        problems = [*map(str, wait_for_healthy_nodes(layout, caller, _PASSES_S)), *setting_lines(found)]
    if layout.is_local:
        output.result(running=[name for name in layout.services if processes.find_process(layout.pid_file(name))])
    payments = inspection.payments_line(found)
    output.result(
        "\n".join([*problems, payments]), ok=not problems, problems=problems, payments=payments.partition(": ")[2]
    )
    if check and problems:
        sys.exit(1)


@click.command(short_help="Recompute balances and hashes, and compare the nodes.")
def verify() -> None:
    """Recompute every balance and the hash chain on every node, and compare the nodes."""
    from cluster.operations import inspection

    with usual_caller() as caller:
        verdict = inspection.verify(existing_layout(), caller, click.echo)
    output.result(ok=verdict.ok, problems=verdict.problems, nodes=verdict.answers)
    for problem in verdict.problems:
        click.echo(f"PROBLEM {problem}", err=True)
    if not verdict.ok:
        sys.exit(1)
    output.result("the books are right")
