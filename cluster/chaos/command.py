"""Defines `kibubu chaos`, which injects faults into a temporary cluster under load and checks every answer and
record.
"""

from __future__ import annotations

import json
import signal
import sys
import time
from pathlib import Path

import click

from cluster import output
from cluster.environment import layout_from_environment

_TERMINATED = 128 + signal.SIGTERM
PLATFORM_KILLS = 3


@click.command(short_help="Inject faults into a temporary cluster and check its books.")
@click.option("--scenario", "names", multiple=True, help="The scenario to run (see --list). Repeatable.")
@click.option("--list", "list_only", is_flag=True, help="List the scenarios, and those that cannot run here.")
@click.option(
    "--platform",
    is_flag=True,
    help=f"Run one seed of `kibubu simulate --platform` on real nodes, with {PLATFORM_KILLS} leader kills by default.",
)
@click.option(
    "--kills",
    type=click.IntRange(0, 1_000),
    help="Inject this many faults, evenly spaced. Without --scenario, kill -9 the leader.",
)
@click.option(
    "--seconds", type=click.FloatRange(1, 86_400), default=30.0, show_default=True, help="How long to inject faults."
)
@click.option("--stored", type=click.IntRange(0), default=0, help="Preload the ledger with this many transfers.")
@click.option(
    "--think-ms",
    type=click.FloatRange(0, 10_000),
    help="Each client's pause between calls; 0 is full load.  [default: 20]",
)
@click.option("--seed", type=int, default=1, show_default=True, help="Seeds the traffic and the faults.")
@click.option("--keep", is_flag=True, help="Leave the cluster's files for inspection.")
@click.option(
    "--output",
    "results",
    type=click.Path(path_type=Path),
    default=Path("chaos-results"),
    show_default=True,
    help="The folder for the report.",
)
@click.option(
    "--check",
    "saved",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Check a saved history again instead of running.",
)
def chaos(
    *, names: tuple[str, ...], list_only: bool, kills: int | None, seconds: float, stored: int, think_ms: float | None,
    seed: int, keep: bool, results: Path, saved: Path | None, platform: bool,
) -> None:  # fmt: skip
    """Inject every fault that this machine permits into a temporary cluster under load, then check that nothing was
    lost.
    """
    if list_only:
        _list()
        return
    if saved is not None:
        _check(saved)
        return
    if platform:
        _platform(seed, PLATFORM_KILLS if kills is None else kills, results, keep=keep)
        return
    from cluster.chaos import report as reports
    from cluster.chaos.run import run_chaos
    from cluster.chaos.scenarios import SOAK, FaultPlan, chosen
    from cluster.chaos.testbed import open_testbed
    from cluster.chaos.traffic import THINK_S

    click.echo(f"seed {seed}")
    # On SIGTERM, still remove the networks, mounts and processes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(_TERMINATED))
    try:
        choice = chosen(names or (("leader-killed",) if kills is not None else ()))
    except KeyError as error:
        raise click.ClickException(f"--scenario {error}: not one of those that --list shows") from error
    if SOAK in names and (len(names) > 1 or kills is not None):
        raise click.ClickException(f"--scenario {SOAK}: cannot be combined with --kills or with another scenario")
    for fault, reason in choice.skipped.items():
        click.secho(f"SKIPPED {fault}: {reason}", fg="yellow")
    if not choice.faults:
        raise click.ClickException("none of the chosen faults can run on this machine")
    plan = FaultPlan(choice.faults, seconds, kills or 0)
    with open_testbed(layout_from_environment(), choice.needs, click.echo, keep=keep) as testbed:
        report, saved_evidence = run_chaos(
            testbed, choice.name, plan, seed, click.echo,
            stored=stored, think_s=THINK_S if think_ms is None else think_ms / 1_000,
        )  # fmt: skip
    report.skipped = choice.skipped
    for line in report.lines():
        output.result(line)
    for path in reports.write(report, saved_evidence, _folder(results, choice.name, seed)):
        output.item("files", f"written {path}", path)
    output.result(report=report)
    _conclude(report.problems)


def _folder(results: Path, scenario: str, seed: int) -> Path:
    return results / f"{scenario}-seed{seed}-{time.strftime('%Y%m%d-%H%M%S')}"


def _platform(seed: int, kills: int, results: Path, *, keep: bool) -> None:
    from cluster.chaos.scenarios import forbidden
    from cluster.commands.simulate import run_simulator

    sources = map(click.get_current_context().get_parameter_source, ("names", "seconds", "stored", "think_ms"))
    if click.core.ParameterSource.COMMANDLINE in sources:
        raise click.ClickException("--platform: cannot be combined with --scenario, --seconds, --stored or --think-ms")
    if reasons := forbidden(["shim"]):
        raise click.ClickException(f"--platform: cannot run on this machine: {reasons[0]}")
    click.echo(f"seed {seed}")
    arguments = [f"--home={layout_from_environment().home}", f"--seed={seed}", f"--kills={kills}", *["--keep"] * keep]
    code, summary = run_simulator("tests.simulation.platform.real_cluster", arguments)
    if code:
        raise click.ClickException(f"the run stopped before its checks, with exit code {code}")
    trace, folder = summary.pop("trace"), _folder(results, "platform", seed)
    report = {"scenario": "platform", "seed": seed, **summary}
    output.result("events: " + ", ".join(f"{kind} {count}" for kind, count in summary["events"].items()), report=report)
    folder.mkdir(parents=True, exist_ok=True)
    for path, text in {
        folder / "report.json": json.dumps(report, indent=1),
        folder / "trace.txt": "\n".join(trace),
    }.items():
        path.write_text(text + "\n", encoding="utf-8")
        output.item("files", f"written {path}", path)
    _conclude(summary["problems"])


def _list() -> None:
    from cluster.chaos.scenarios import forbidden, scenarios

    for scenario in scenarios().values():
        reasons = [reason for fault in scenario.faults for reason in forbidden(fault.needs)]
        fields = {"name": scenario.name, "description": scenario.description, "forbidden": reasons}
        output.item("scenarios", f"{scenario.name:24} {scenario.description}", fields)
        if reasons and len(scenario.faults) == 1:
            output.result(f"{'':24} SKIPPED here: {'; '.join(reasons)}")


def _check(saved: Path) -> None:
    import zipfile

    from cluster.chaos.report import ChaosReport
    from cluster.chaos.run import check_saved_run
    from cluster.chaos.saved_run import load

    report = ChaosReport("saved history", 0, "")
    try:
        evidence = load(saved)
    except (KeyError, ValueError, zipfile.BadZipFile) as error:
        raise click.ClickException(f"--check {saved}: no saved history ({error})") from error
    check_saved_run(evidence, report)
    click.echo(report.checked_line)
    if not report.payments_checked:
        click.secho("the file holds no payments, so only transfers were checked", fg="yellow")
    output.result(report=report)
    _conclude(report.problems)


def _conclude(problems: list[str]) -> None:
    from cluster.chaos.report import PROBLEMS_SHOWN_MAX

    output.result(ok=not problems, problems=problems)
    for problem in problems[:PROBLEMS_SHOWN_MAX]:
        click.echo(f"PROBLEM {problem}", err=True)
    if problems:
        click.echo(f"{len(problems)} problems", err=True)
        sys.exit(1)
    output.result("nothing lost, nothing twice, money conserved, hashes agree")
