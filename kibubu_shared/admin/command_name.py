"""Determines how the user invokes `kibubu`, for command lines that are printed to be pasted."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from pathlib import Path

NAME = "kibubu"


def command_name() -> str:
    """Return the command as it was invoked, quoted for a shell: `kibubu`, `.venv/bin/kibubu` or `python3 -m
    cluster`.
    """
    script = Path(sys.argv[0])
    if script.suffix == ".py" and script.parent.name == "cluster":
        return f"{_as_typed(sys.orig_argv[0])} -m cluster"
    if script.resolve().name != NAME:  # The command is running inside another program.
        return NAME
    return _as_typed(sys.argv[0])


def _as_typed(program: str) -> str:
    """Return the program's bare name if the PATH finds it, and otherwise its path.

    A shell always passes the full path.
    """
    name = os.path.split(program)[1]
    return shlex.quote(name if shutil.which(name) == program else program)
