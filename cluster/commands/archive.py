"""Defines `kibubu archive`, which moves old history out of the ledger into Parquet files."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import TYPE_CHECKING

import click

from cluster import confirmation, errors, output
from cluster.commands.shared_options import AS, DAY, caller_as, day_of, utc_ns
from cluster.environment import existing_layout
from kibubu_client.errors import KibubuError

if TYPE_CHECKING:
    from kibubu.admin.v1.admin_pb2 import Archive

    from cluster.operations.archive import Archives

_END_OF_TIME_NS = (1 << 63) - 1


@click.group(short_help="Move old history into Parquet files, and check them.")
def archive() -> None:
    """Move old history into Parquet files, where it takes less disk space and stays readable."""


@archive.command()
@AS
def status(person: str) -> None:
    """Show the state of each node's archive.

    This shows how much each node has archived, and any damage that its background check (the scrubber) has found.
    """
    with _archives(person) as archives:
        _report(archives.node_ids, archives.state)


@archive.command(short_help="Check every archive file on every node.")
@AS
def check(person: str) -> None:
    """Read every archive file on every node, and list those that are missing, damaged or foreign."""
    with _archives(person) as archives:
        _report(archives.node_ids, archives.check)


@archive.command(short_help="Move old history into the archive.")
@click.option("--before", type=DAY, help="Archive the history before this day (UTC).")
@click.option("--all", "everything", is_flag=True, help="Archive all history up to now.")
@confirmation.YES
@AS
def move(before: datetime | None, everything: bool, yes: bool, person: str) -> None:
    """Move history into the archive, one node at a time, while payments continue. You can interrupt and repeat it."""
    if everything == (before is not None):
        raise click.UsageError("give either --before DAY or --all")
    what = f"the history before {day_of('--before', before)} (UTC)" if before else "all history up to now"
    time_ns = utc_ns(before) if before else _END_OF_TIME_NS
    with _archives(person) as archives:
        position = archives.common_position()
        confirmation.confirm(
            f"This moves {what} into Parquet files on {', '.join(archives.node_ids)}. It stays readable, more slowly. "
            "It cannot be moved back, and the nodes need those files from then on.",
            yes=yes,
        )
        _report(archives.node_ids, lambda node_id: archives.move(node_id, time_ns, position))


@contextlib.contextmanager
def _archives(person: str) -> Iterator[Archives]:
    from cluster.operations.archive import Archives

    with caller_as(person) as caller:
        layout = existing_layout()
        yield Archives(caller, {node_id: layout.api_address(node_id) for node_id in layout.node_ids})


def _report(node_ids: list[str], ask: Callable[[str], Archive]) -> None:
    """Call `ask` for each node and print the results. If one node fails, the others are still asked."""
    from cluster.operations.archive import lines_of

    found: dict[str, Archive] = {}
    failures: list[KibubuError] = []
    for node_id in node_ids:
        try:
            found[node_id] = ask(node_id)
        except KibubuError as error:
            failures.append(error)
        else:
            output.result("\n".join(lines_of(node_id, found[node_id])), nodes=found)
    if failures:
        raise errors.CommandError("\n".join(map(str, failures))) from failures[0]
    if unwell := [node_id for node_id, one in found.items() if one.problems]:
        raise errors.CommandError(f"the archive of {', '.join(unwell)} needs repair: see docs/operate/hosts/growth.md")
