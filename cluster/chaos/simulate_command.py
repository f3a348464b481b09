"""Defines `kibubu simulate`, which runs the deterministic simulator. A wheel ships it in cluster/simulator."""

from __future__ import annotations

import json
import signal
import sys
from pathlib import Path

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
    import tempfile

    from cluster import home
    from kibubu_admin import extras

    if advice := extras.lacking("node"):
        raise click.ClickException(advice)
    root = home.PROGRAM_FOLDER if home.is_checkout() else home.PROGRAM_FOLDER / "cluster" / "simulator"
    arguments = ["--seeds", str(seeds), "--start", str(start), "--jobs", str(jobs)]
    arguments += ["--profile", "platform"] if platform else []
    with tempfile.NamedTemporaryFile() as summary:
        code = _relayed([sys.executable, "-u", "-m", "tests.simulation", *arguments, "--summary", summary.name], root)
        output.result(ok=not code, **json.loads(summary.read() or "{}"))
    sys.exit(code)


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
