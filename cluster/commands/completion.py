"""Defines `kibubu completion`, which prints a shell's tab completion script."""

from __future__ import annotations

import click

from cluster import output


@click.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> None:
    """Print the script for tab completion. In ~/.bashrc: eval "$(kibubu completion bash)"."""
    from click.shell_completion import BashComplete, FishComplete, ZshComplete

    completer = {"bash": BashComplete, "zsh": ZshComplete, "fish": FishComplete}[shell]
    script = completer(click.get_current_context().find_root().command, {}, "kibubu", "_KIBUBU_COMPLETE").source()
    output.result(script, shell=shell, script=script)
