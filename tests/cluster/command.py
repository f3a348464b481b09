"""The `kibubu` command, on a test's cluster."""

from __future__ import annotations

from click.testing import CliRunner, Result

from cluster.cli import main
from kibubu_shared.admin.layout import Layout


def environment(layout: Layout) -> dict[str, str]:
    return {"KIBUBU_HOME": str(layout.home), "KIBUBU_PORT_BASE": str(layout.port_base)}


def result_of(layout: Layout, *arguments: object) -> Result:
    return CliRunner().invoke(main, [str(argument) for argument in arguments], env=environment(layout))


def kibubu(layout: Layout, *arguments: object, fails: bool = False) -> str:
    """What it printed; `fails` where it must."""
    result = result_of(layout, *arguments)
    assert (result.exit_code != 0) == fails, result.output
    return result.output
