"""Lets a dangerous command describe what it will do and ask for confirmation."""

from __future__ import annotations

import sys
from collections.abc import Callable

import click

from cluster.errors import CommandError, ExitCode
from kibubu_shared.admin import progress

YES = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")


def is_interactive() -> bool:
    return sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty()


def will_ask(*, yes: bool) -> bool:
    return not yes and is_interactive()


def confirm(plan: str, *, yes: bool, skip_in_scripts: bool = False) -> None:
    """Show `plan` and ask for confirmation. Without a terminal, fail unless `yes` or `skip_in_scripts` is set.

    `plan` consists of complete sentences with names and amounts. `skip_in_scripts` keeps scripts working with commands
    that did not ask in earlier releases.
    """
    if yes or (skip_in_scripts and not is_interactive()):
        return
    if not is_interactive():
        raise CommandError(f"{plan}\nNothing was done: there is no terminal to ask at, so pass --yes.", ExitCode.USAGE)
    with progress.paused():
        # Names in the plan are untrusted text and must not control the terminal.
        click.echo("".join(one for one in plan if one.isprintable() or one == "\n"), err=True)
        click.confirm("Continue?", abort=True, err=True)


def confirm_at_terminal(plan: str | Callable[[], str], *, yes: bool) -> None:
    """Ask for confirmation only at a terminal.

    A callable `plan` is evaluated only then, which saves scripts its calls.
    """
    if will_ask(yes=yes):
        confirm(plan if isinstance(plan, str) else plan(), yes=False)


def ask_to(action: str) -> None:
    """Ask to confirm an action whose preview the command has already shown. The answer may come from a pipe."""
    with progress.paused():
        click.confirm(action, abort=True)
