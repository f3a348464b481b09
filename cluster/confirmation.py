"""A dangerous command says what it will do, and asks."""

from __future__ import annotations

import sys
from collections.abc import Callable

import click

from cluster.errors import CommandError, ExitCode
from kibubu_admin import progress

YES = click.option("--yes", is_flag=True, help="Do not ask.")


def somebody_is_there() -> bool:
    return sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty()


def will_ask(*, yes: bool) -> bool:
    return not yes and somebody_is_there()


def confirm(plan: str, *, yes: bool, scripts_go_on: bool = False) -> None:
    """`plan` is whole sentences with names and amounts. `scripts_go_on` is for commands that once did not ask."""
    if yes or (scripts_go_on and not somebody_is_there()):
        return
    if not somebody_is_there():
        raise CommandError(f"{plan}\nNothing was done: there is no terminal to ask at, so say --yes.", ExitCode.USAGE)
    with progress.paused():
        # A name in the plan is somebody else's text, and must not steer the terminal.
        click.echo("".join(one for one in plan if one.isprintable() or one == "\n"), err=True)
        click.confirm("Go on?", abort=True, err=True)


def confirm_at_terminal(plan: str | Callable[[], str], *, yes: bool) -> None:
    """Scripts go on, and are spared the calls that look up the plan's names."""
    if will_ask(yes=yes):
        confirm(plan if isinstance(plan, str) else plan(), yes=False)


def ask_to(action: str) -> None:
    """After a command has shown its own preview. The answer may come from a pipe."""
    with progress.paused():
        click.confirm(action, abort=True)
