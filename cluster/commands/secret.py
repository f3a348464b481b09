"""Reads PINs and other secrets from a prompt, an environment variable, standard input (`-`) or an argument.

Other users of the machine can see an argument in the process list until the command has started and overwritten it.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import click

FROM_INPUT = "-"
HOW = "Pass - to read it from standard input; other users of this machine may briefly see an argument."
# The index of arg_start in /proc/self/stat, counted from the third field, which follows the process name.
_ARGUMENTS_AT = 48 - 3


class _Secret(click.ParamType[str]):
    name = "text"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        if ctx is not None and ctx.resilient_parsing:  # completion must not wait for input
            return str(value)
        if value == FROM_INPUT:
            return sys.stdin.readline().rstrip("\r\n")
        if value and any(value in (one, one.partition("=")[2]) for one in sys.argv[1:]) and not hide(str(value)):
            click.echo("others on this machine can see this secret while the command runs", err=True)
        return str(value)


SECRET = _Secret()


def hide(secret: str) -> bool:
    """Overwrite the secret in this process's visible arguments. Return False if the platform does not allow that."""
    import ctypes

    try:
        arguments = Path("/proc/self/cmdline").read_bytes().split(b"\0")
        at = int(Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()[_ARGUMENTS_AT])
    except (OSError, ValueError, IndexError):
        return False
    if not at:
        return False
    for argument in arguments:
        if argument == secret.encode() or argument.partition(b"=")[2] == secret.encode():
            ctypes.memset(at + len(argument) - len(secret.encode()), ord("*"), len(secret.encode()))
        at += len(argument) + 1
    return True
