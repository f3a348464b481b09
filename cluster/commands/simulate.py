"""Defines `kibubu simulate`, which runs the deterministic simulator. A wheel ships it in cluster/simulator."""

from __future__ import annotations

import json
import signal
import sys
from pathlib import Path
from typing import Any

import click

from cluster import output


@click.command()
@click.option("--seeds", type=click.IntRange(1, 10_000_000), default=200, show_default=True, help="Seeds to run.")
@click.option("--start", type=click.IntRange(0), default=1, show_default=True, help="The first seed.")
@click.option("--jobs", type=click.IntRange(1, 256), default=2, show_default=True, help="The number of processes.")
@click.option("--platform", is_flag=True, help="Let customers use the products together, over many days.")
def simulate(*, seeds: int, start: int, jobs: int, platform: bool) -> None:
    """Run simulated clusters with faults in virtual time.

    A failing seed is reduced to a minimal case, and can be replayed.
    """
    arguments = ["--seeds", str(seeds), "--start", str(start), "--jobs", str(jobs)]
    arguments += ["--profile", "platform"] if platform else []
    code, summary = run_simulator("tests.simulation", arguments)
    output.result(ok=not code, **summary)
    sys.exit(code)


def run_simulator(module: str, arguments: list[str]) -> tuple[int, dict[str, Any]]:
    """Run one of the simulator's programs and relay its output. Return its exit code and its summary."""
    import tempfile

    from cluster import home
    from kibubu_shared.process import extras

    if advice := extras.lacking("node"):
        raise click.ClickException(advice)
    root = home.PROGRAM_FOLDER if home.is_checkout() else home.PROGRAM_FOLDER / "cluster" / "simulator"
    with tempfile.NamedTemporaryFile() as summary:
        code = _relayed([sys.executable, "-u", "-m", module, *arguments, "--summary", summary.name], root)
        return code, json.loads(summary.read() or "{}")


def _relayed(command: list[str], folder: Path) -> int:
    import subprocess

    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as simulator:
        before = signal.signal(signal.SIGTERM, lambda *_: simulator.terminate())
        try:
            for line in simulator.stdout or ():
                click.echo(line, nl=False)
            return simulator.wait()
        finally:
            simulator.terminate()
            signal.signal(signal.SIGTERM, before)
