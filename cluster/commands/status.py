"""Defines `kibubu status`, `verify`, `doctor` and `logs`, which check a cluster or a host and find its problems."""

from __future__ import annotations

import contextlib
import json
import os
import sys
from collections.abc import Sequence
from pathlib import Path

import click

from cluster import output
from cluster.commands.lazy import health, host_plan, inspection, processes
from cluster.commands.shared_options import EXISTING_FILE, cluster_errors, number_option, usual_caller
from cluster.environment import existing_layout
from cluster.errors import CommandError, expected
from kibubu_shared.admin.layout import CLUSTER_VARIABLE, HOME_VARIABLE, REVIEW, LayoutError

_SERVICE_ALIASES = {"console": REVIEW}
_TRANSIENT_S = 1.0  # `status` does not report trouble that ends within this time


@click.command()
@click.option("--check", is_flag=True, help="Exit with 1 unless all nodes are healthy and have the same settings.")
def status(*, check: bool) -> None:
    """Show the health of the nodes and the other processes.

    For each node this shows the role, term, log positions, lag, hash, transfers per second and storage. It also shows
    which other processes are running and whether payments succeed.
    """
    with usual_caller() as caller:
        layout = existing_layout()
        found = health.node_statuses(layout, caller)
        output.result(inspection.status_table(layout, found), nodes=found)
        output.result(inspection.services_line(layout))
        remaining = health.wait_for_healthy_nodes(layout, caller, _TRANSIENT_S)
        problems = [*map(str, remaining), *health.setting_lines(found)]
    if layout.is_local:
        output.result(running=[name for name in layout.services if processes.find_process(layout.pid_file(name))])
    payments = inspection.payments_line(found)
    output.result("\n".join([*problems, payments]), ok=not problems, problems=problems)
    output.result(payments=payments.partition(": ")[2])
    if check and problems:
        sys.exit(1)


@click.command(short_help="Recompute balances and hashes, and compare the nodes.")
def verify() -> None:
    """Recompute every balance and the hash chain on every node, and compare the nodes."""
    with usual_caller() as caller:
        verdict = inspection.verify(existing_layout(), caller, click.echo)
    output.result(ok=verdict.ok, problems=verdict.problems, nodes=verdict.answers)
    for problem in verdict.problems:
        click.echo(f"PROBLEM {problem}", err=True)
    if not verdict.ok:
        sys.exit(1)
    output.result("the books are right")


def is_on_host() -> bool:
    """Return whether this machine has a host's bundle installed, and no option or variable names a cluster."""
    from cluster.host import bundle, services  # too slow to import for `kibubu --help`

    is_named = os.environ.get(CLUSTER_VARIABLE) or os.environ.get(HOME_VARIABLE)
    return not is_named and services.under(services.ROOT, bundle.MANIFEST).exists()


@click.command(short_help="Check the installation, and say how to fix each problem.")
@click.option(
    "--plan", "plan_file", type=EXISTING_FILE,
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
    from cluster.host.checking import PROBLEM

    with cluster_errors():
        layout = None if is_on_host() else existing_layout()
        if layout is not None and not layout.is_local:
            usual = layout.home / "plan.toml"
            plan = host_plan.read_plan(plan_file or usual) if plan_file or usual.exists() else None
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


@click.command(short_help="Print the logs of the processes.")
@click.argument("services", nargs=-1)
@number_option(
    "-n",
    "--lines",
    "count",
    within=(0, None),
    default=20,
    help="Start with this many lines of each log, or of the journal on a host.",
)
@click.option("-f", "--follow", is_flag=True, help="Go on printing new lines until Ctrl-C.")
def logs(services: tuple[str, ...], count: int, *, follow: bool) -> None:
    """Print the last log lines of SERVICES, such as n1 or edge, or of all services.

    On a production host, this reads the systemd journal, and the node's service is named `node`.
    """
    names = [_SERVICE_ALIASES.get(name, name) for name in services]
    with expected(LayoutError, OSError), contextlib.suppress(KeyboardInterrupt, BrokenPipeError):
        if is_on_host():
            _print_host_logs(names, count, follow=follow)
        else:
            _print_local_logs(names, count, follow=follow)


def _chosen_services(wanted: Sequence[str], known: Sequence[str]) -> Sequence[str]:
    if unknown := [name for name in wanted if name not in known]:
        raise click.BadParameter(
            f"{unknown[0]!r} has no log here; these have: {', '.join(known) or 'none'}", param_hint="SERVICES"
        )
    return wanted or known


def _print_local_logs(wanted: Sequence[str], count: int, *, follow: bool) -> None:
    from cluster.operations.logs import lines_of

    layout = existing_layout()
    if not layout.is_local:
        raise CommandError("each host keeps its own logs: run `kibubu logs` there, as root")
    names = _chosen_services(wanted, sorted(path.stem for path in (layout.home / "logs").glob("*.log")))
    width = max(map(len, names), default=0)
    output.begin_stream()
    for name, line in lines_of({name: layout.log_file(name) for name in names}, count, follow=follow):
        output.event(line if len(names) == 1 else f"{name:{width}} | {line}", service=name, line=line)


def _print_host_logs(wanted: Sequence[str], count: int, *, follow: bool) -> None:
    import subprocess

    from cluster.host import bundle, services
    from cluster.operations.logs import journal_command

    manifest = bundle.installed(services.ROOT)
    own = manifest.services if manifest else []
    backups = [name for name, service in (("backup", "node"), ("console-backup", REVIEW)) if service in own]
    names = _chosen_services(wanted, [*own, *backups])
    command = journal_command(names, count, follow=follow, as_json=output.is_json())
    output.begin_stream()
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, errors="replace") as journal:
        try:
            for line in journal.stdout or ():
                if output.is_json():
                    entry = json.loads(line)
                    service = str(entry.get("SYSLOG_IDENTIFIER", "")).removeprefix("kibubu-")
                    message = entry.get("MESSAGE")
                    if isinstance(message, list):  # The journal lists the bytes of a message that is not printable.
                        message = bytes(message).decode(errors="replace")
                    output.event(service=service, line=message)
                else:
                    output.event(line.removesuffix("\n"))
        except BaseException:
            journal.terminate()
            raise
    if journal.returncode:
        raise CommandError(f"journalctl ended with code {journal.returncode}")
