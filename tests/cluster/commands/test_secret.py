"""Secrets on the command line: where they come from, and that the list of processes does not show them for long."""

from __future__ import annotations

import subprocess
import sys

import click
import pytest
from click.testing import CliRunner

from cluster.commands.pay import pay
from cluster.commands.shared_options import SECRET

TOLD = """
import sys
from pathlib import Path
import click
from cluster.commands.shared_options import SECRET

@click.command()
@click.argument("amount")
@click.option("--pin", type=SECRET)
def pay(amount, pin):
    print(amount, pin, Path("/proc/self/cmdline").read_bytes().split(b"\\0")[3:-1])

pay()
"""


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere the command says that it is seen")
@pytest.mark.parametrize("given", [["--pin", "2468"], ["--pin=2468"]])
def test_an_argument_is_overwritten_where_others_see_it(given: list[str]) -> None:
    done = subprocess.run([sys.executable, "-c", TOLD, "500", *given], capture_output=True, text=True, check=True)
    seen = [one.replace("2468", "****").encode() for one in given]
    assert done.stdout == f"500 2468 {[b'500', *seen]}\n"
    assert done.stderr == ""


def test_where_a_secret_comes_from() -> None:
    @click.command()
    @click.option("--pin", type=SECRET, envvar="KIBUBU_PIN", prompt=True, hide_input=True)
    def told(pin: str) -> None:
        click.echo(f"got {pin}")

    for arguments, typed, variables in (
        (["--pin", "2468"], "", {}),
        (["--pin", "-"], "2468\n", {}),
        ([], "2468\n", {}),
        ([], "", {"KIBUBU_PIN": "2468"}),
    ):
        assert "got 2468\n" in CliRunner().invoke(told, arguments, input=typed, env=variables).output


def test_the_commands_say_so() -> None:
    said = " ".join(CliRunner().invoke(pay, ["--help"]).output.split())
    assert "KIBUBU_PIN is set. Pass - to read it from standard input" in said
