"""Defines `kibubu bench`. The benchmarks are imported only when it runs, so that other commands start quickly."""

from __future__ import annotations

import json
import signal
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from cluster import output
from cluster.bench.workloads import BULK, GRID, QUICK, TABLE, Size, Timing, named
from cluster.environment import layout_from_environment
from cluster.output import Report
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.vocabulary import BATCH_ROWS_MAX

ACCOUNTS_MAX = 20_000_000
STORED_MAX = 1_000_000_000
_WIDTH = 240
_MODES = ("compare", "peer", "restart", "overload", "fraud_cost", "growth", "outgoing", "sanctions", "mix")
MIX_S, MIX_CUSTOMERS = 60, range(1_000, 500_001)
GROWTH_ACCOUNTS = 100_000


class _Peer(click.ParamType[tuple[str, Path | None]]):
    """Parses --peer into the database's name and the path of its binary, if any."""

    name = "peer"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> tuple[str, Path | None]:
        name, _, binary = value.partition("=")
        if value != "postgresql" and not (name == "tigerbeetle" and binary):
            self.fail(f"{value!r} is not 'postgresql' or 'tigerbeetle=PATH', the path of its binary", param, ctx)
        return name, Path(binary).expanduser().absolute() if binary else None


@click.command()
@click.option("--table", is_flag=True, help="Run every workload that has a target (the default).")
@click.option("--quick", is_flag=True, help="Run a selection of them, in about a minute.")
@click.option("--grid", is_flag=True, help="Run each batch size with each number of clients, and payments.")
@click.option(
    "--only", multiple=True, help="Run only workloads whose name contains this text, such as 'payments'. Repeatable."
)
@click.option(
    "--seconds", type=click.FloatRange(0.2, 3600), default=3.0, show_default=True, help="The length of one repeat."
)
@click.option(
    "--repeats", type=click.IntRange(1, 50), default=3, show_default=True, help="The repeats of each workload."
)
@click.option(
    "--accounts",
    type=click.IntRange(2, ACCOUNTS_MAX),
    default=10_000,
    show_default=True,
    help="The number of accounts in the ledger.",
)
@click.option(
    "--stored",
    type=click.IntRange(0, STORED_MAX),
    multiple=True,
    help="Preload this many transfers. Repeat the option to measure at several sizes.",
)
@click.option(
    "--salaries", type=click.IntRange(1, BATCH_ROWS_MAX), default=BATCH_ROWS_MAX, show_default=True,
    help="The number of rows in the bulk workload's batch.",
)  # fmt: skip
@click.option("--restart", is_flag=True, help="Also measure the time from kill -9 of all nodes to the first transfer.")
@click.option("--overload", is_flag=True, help="Repeat each workload with 10 and 100 times the callers.")
@click.option(
    "--fraud-cost", is_flag=True, help="Compare payments with and without the fraud check, and time its call."
)
@click.option(
    "--mix", is_flag=True,
    help=f"Run an operator's mix of payments with every process, once, for {MIX_S} seconds (or --seconds).",
)  # fmt: skip
@click.option(
    "--rate", type=click.IntRange(1, 100_000),
    help="With --mix: make this many payments a second, and fail if the run does not sustain that.",
)  # fmt: skip
@click.option("--kills", type=click.IntRange(1, 10), help="With --mix: kill the leader this many times.")
@click.option("--outgoing", is_flag=True, help="Measure outgoing payments through one connector process.")
@click.option(
    "--sanctions", is_flag=True,
    help="Screen a million generated customers (or --accounts) against 20,000 names, without a cluster.",
)  # fmt: skip
@click.option(
    "--growth", is_flag=True,
    help=f"Check that ten times the accounts (up to {GROWTH_ACCOUNTS:,}, or --accounts), batch size or callers "
    "take at most ten times as long.",
)  # fmt: skip
@click.option(
    "--peer",
    type=_Peer(),
    metavar="postgresql|tigerbeetle=PATH",
    help="Run the same transfers on another database, side by side.",
)
@click.option(
    "--peer-acks", type=click.IntRange(1, 2), default=1, show_default=True,
    help="The number of PostgreSQL standbys that must acknowledge. Kibubu waits for one follower.",
)  # fmt: skip
@click.option("--compare", nargs=2, help="Compare two result files, or 'previous' and 'last'.", metavar="BEFORE AFTER")
@click.option(
    "--output",
    type=click.Path(path_type=Path),
    default=Path("bench-results"),
    show_default=True,
    help="The folder for the results.",
)
def bench(*, table: bool, quick: bool, grid: bool, **options: Any) -> None:
    """Measure throughput on a temporary cluster.

    This measures transfers, payments, calls and USSD screens per second, and produces a table, a JSON file and plots.
    """
    if table + quick + grid > 1:
        raise click.UsageError("--table, --quick and --grid: choose one of them")
    modes = [f"--{name.replace('_', '-')}" for name in _MODES if options[name]]
    if len(modes) > 1:
        raise click.UsageError(f"{' and '.join(modes)}: choose one of them")
    if (options["rate"] or options["kills"]) and not options["mix"]:
        raise click.UsageError("--rate and --kills: only with --mix")
    for name, run in _RUNNERS.items():
        if options[name]:
            run(options)
            return
    rows = GRID if grid else QUICK if quick else TABLE
    sized = [replace(one, batch=options["salaries"]) if one.what == BULK else one for one in rows]
    _measure(_named(sized, options["only"]), options)


def _named(table: Sequence[Any], only: tuple[str, ...]) -> list[Any]:
    try:
        return named(table, only)
    except ValueError as error:
        raise click.ClickException(str(error)) from error


@contextmanager
def _cluster(*, every_process: bool = False) -> Iterator[Layout]:
    """Run a temporary cluster during the block, and turn a failed benchmark into the command's error."""
    from cluster.bench.peers import PeerError
    from cluster.harness.temporary_cluster import temporary_cluster
    from cluster.setup.initial_data import SeedError
    from kibubu_shared.admin.nodes.services import ClusterError

    signal.signal(signal.SIGTERM, signal.default_int_handler)  # Clean up on SIGTERM too.
    try:
        with temporary_cluster(layout_from_environment(), "bench", click.echo, every_process=every_process) as layout:
            yield layout
    except (ClusterError, PeerError, SeedError, ValueError, RuntimeError) as error:
        raise click.ClickException(str(error)) from error


def _pace(options: dict[str, Any]) -> Timing:
    return Timing(options["seconds"], options["repeats"])


def _measure(chosen: list[Any], options: dict[str, Any]) -> None:
    from cluster.bench import report
    from cluster.bench.run import measure, overloads, with_overload

    wanted = with_overload(chosen) if options["overload"] else chosen
    if not wanted:
        raise click.ClickException("--overload: none of the chosen settings can be overloaded")
    size = Size(options["accounts"], tuple(sorted(set(options["stored"]))) or (0,))
    with _cluster() as layout:
        found = measure(layout, wanted, _pace(options), click.echo, size=size, restart=options["restart"])
    output.wide_result(Report(report.table(found.rows)), _WIDTH)
    more = overloads(chosen, found.rows, found.peaks) if options["overload"] else []
    for line in [*(one.line() for one in more), *report.size_lines(found.rows)]:
        click.echo(line)
    overload = [one.as_json() for one in more]
    _report_files(
        report.write(found.rows, options["output"], memory=found.memory, restarts=found.restarts, overload=overload)
    )


def _fraud_cost(options: dict[str, Any]) -> None:
    from cluster.bench.fraud_cost import measure_fraud_cost

    with _cluster() as layout:
        calls, turns = measure_fraud_cost(layout, _pace(options), Size(), click.echo)
    _write(options, calls=calls, fraud_cost=turns)


def _outgoing(options: dict[str, Any]) -> None:
    from cluster.bench.outgoing import measure_outgoing

    with _cluster() as layout:
        rows = measure_outgoing(layout, _pace(options), click.echo)
    _write(options, outgoing=rows)


def _mix(options: dict[str, Any]) -> None:
    from cluster.bench.mix import MixPlan, measure_mix

    if (customers := options["accounts"]) not in MIX_CUSTOMERS:
        raise click.UsageError(f"--mix: --accounts must be {MIX_CUSTOMERS[0]} to {MIX_CUSTOMERS[-1]}, is {customers}")
    plan = MixPlan(_given_or("seconds", MIX_S), customers, options["rate"] or 0, options["kills"] or 0)
    with _cluster(every_process=True) as layout:
        result = measure_mix(layout, plan, click.echo)
    click.echo("\n".join(result.lines()))
    _write(options, mix=result)
    if (rate := options["rate"]) and (reason := result.shortfall()):
        raise click.ClickException(f"--rate: the cluster did not sustain {rate:,} payments a second; {reason}")


def _sanctions(options: dict[str, Any]) -> None:
    from cluster.bench.sanctions import CUSTOMERS, LISTED_NAMES, measure_screening

    result = measure_screening(_given_or("accounts", CUSTOMERS), LISTED_NAMES)
    click.echo("\n".join(result.lines()))
    _write(options, sanctions=result.as_json())


def _growth(options: dict[str, Any]) -> None:
    from cluster.bench import growth, report

    accounts = _given_or("accounts", GROWTH_ACCOUNTS)
    if accounts < growth.ACCOUNTS_MIN:
        raise click.UsageError(f"--growth: --accounts must be at least {growth.ACCOUNTS_MIN}, is {accounts}")
    wanted = _named(growth.axes(accounts), options["only"])
    with _cluster() as layout:
        rows, curves = growth.measure_growth(layout, wanted, _pace(options), click.echo)
    click.echo("\n".join(line for curve in curves for line in curve.lines()))
    paths = report.write(rows, options["output"], growth=[curve.as_json() for curve in curves])
    _report_files([*paths, growth.write_growth_plot(curves, paths[0].with_name(f"{paths[0].stem}-growth.png"))])


def _beside_peer(options: dict[str, Any]) -> None:
    from cluster.bench import peer_run, report
    from cluster.bench.peers import PeerError

    name, binary = options["peer"]
    wanted, accounts, acks = _named(peer_run.SETTINGS[name], options["only"]), options["accounts"], options["peer_acks"]
    if binary is not None and acks != 1:
        raise click.UsageError("--peer-acks: only for postgresql; TigerBeetle waits for two of its three replicas")
    try:
        start = peer_run.starter(binary, acks, click.echo)
    except PeerError as error:
        raise click.ClickException(str(error)) from error
    with _cluster() as layout, start(layout.home / "peer", accounts) as peer:
        rows = peer_run.measure(layout, name, peer, wanted, _pace(options), accounts, click.echo)
    output.wide_result(Report(report.table(rows)), _WIDTH)
    ratios = peer_run.ratios(rows, acks)
    for one in ratios:
        click.echo(one.line())
    _report_files(report.write(rows, options["output"], peer=ratios))


def _write(options: dict[str, Any], **results: object) -> None:
    from cluster.bench import report

    _report_files(report.write([], options["output"], **results))


def _report_files(paths: list[Path]) -> None:
    output.result("\n".join(f"written {path}" for path in paths), files=paths, **json.loads(paths[0].read_bytes()))


def _compare(options: dict[str, Any]) -> None:
    from cluster.bench import report

    try:
        before, after = (report.read_report(name, options["output"]) for name in options["compare"])
        found = report.changes(before, after)
    except report.ComparisonError as error:
        raise click.ClickException(str(error)) from error
    output.wide_result(Report(report.comparison_table(before, after, found)), _WIDTH)
    marked = [one for one in found if one.verdict in {"better", "worse"}]
    output.result(f"{len(marked)} of {len(found)} figures changed beyond the noise", changes=found)


def _given_or(name: str, default: int) -> Any:
    """Return an option's value if the user gave one, and otherwise a mode's own default."""
    context = click.get_current_context()
    return default if context.get_parameter_source(name) is click.core.ParameterSource.DEFAULT else context.params[name]


_RUNNERS = {
    "compare": _compare,
    "peer": _beside_peer,
    "growth": _growth,
    "fraud_cost": _fraud_cost,
    "sanctions": _sanctions,
    "outgoing": _outgoing,
    "mix": _mix,
}
