"""Defines `kibubu logs`, which prints the logs of the local cluster or of this host's services."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

import click

from cluster import output
from cluster.commands.on_host import is_on_host
from cluster.environment import existing_layout
from cluster.errors import CommandError, expected
from kibubu_shared.admin.layout import REVIEW, LayoutError

_ALIASES = {"console": REVIEW}


@click.command(short_help="Print the logs of the processes.")
@click.argument("services", nargs=-1)
@click.option(
    "-n", "--lines", "count", type=click.IntRange(0), default=20, show_default=True,
    help="Start with this many lines of each log, or of the journal on a host.",
)  # fmt: skip
@click.option("-f", "--follow", is_flag=True, help="Go on printing new lines until Ctrl-C.")
def logs(services: tuple[str, ...], count: int, *, follow: bool) -> None:
    """Print the last log lines of SERVICES, such as n1 or edge, or of all services.

    On a production host, this reads the systemd journal, and the node's service is named `node`.
    """
    names = [_ALIASES.get(name, name) for name in services]
    with expected(LayoutError, OSError), contextlib.suppress(KeyboardInterrupt, BrokenPipeError):
        if is_on_host():
            _of_host(names, count, follow=follow)
        else:
            _of_local_cluster(names, count, follow=follow)


def _chosen(wanted: Sequence[str], known: Sequence[str]) -> Sequence[str]:
    if unknown := [name for name in wanted if name not in known]:
        raise click.BadParameter(
            f"{unknown[0]!r} has no log here; these have: {', '.join(known) or 'none'}", param_hint="SERVICES"
        )
    return wanted or known


def _of_local_cluster(wanted: Sequence[str], count: int, *, follow: bool) -> None:
    from cluster.operations.logs import lines_of

    layout = existing_layout()
    if not layout.is_local:
        raise CommandError("each host keeps its own logs: run `kibubu logs` there, as root")
    names = _chosen(wanted, sorted(path.stem for path in (layout.home / "logs").glob("*.log")))
    width = max(map(len, names), default=0)
    output.begin_stream()
    for name, line in lines_of({name: layout.log_file(name) for name in names}, count, follow=follow):
        output.event(line if len(names) == 1 else f"{name:{width}} | {line}", service=name, line=line)


def _of_host(wanted: Sequence[str], count: int, *, follow: bool) -> None:
    import json
    import subprocess

    from cluster.host import bundle, services
    from cluster.operations.logs import journal_command

    manifest = bundle.installed(services.ROOT)
    own = manifest.services if manifest else []
    backups = [name for name, service in (("backup", "node"), ("console-backup", REVIEW)) if service in own]
    command = journal_command(_chosen(wanted, [*own, *backups]), count, follow=follow, as_json=output.is_json())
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
