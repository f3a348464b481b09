"""The command's name in lines that are meant to be pasted."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from pathlib import Path

NAME = "kibubu"


def command_name() -> str:
    """As it was called, and quoted for a shell: `kibubu`, `.venv/bin/kibubu`, `python3 -m cluster`."""
    script = Path(sys.argv[0])
    if script.suffix == ".py" and script.parent.name == "cluster":
        return f"{_as_typed(sys.orig_argv[0])} -m cluster"
    if script.resolve().name != NAME:  # another program has the command inside it
        return NAME
    return _as_typed(sys.argv[0])


def _as_typed(program: str) -> str:
    """A shell hands over the whole path of what it has found on the PATH."""
    name = os.path.split(program)[1]
    return shlex.quote(name if shutil.which(name) == program else program)
