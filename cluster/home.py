"""Where the local cluster lives when nobody says: beside a checkout's sources, else in the platform's data folder.
Never in an installation, which the next environment replaces."""

from __future__ import annotations

import functools
import os
import sys
from collections.abc import Mapping
from pathlib import Path

PROGRAM_FOLDER = Path(__file__).resolve().parent.parent
IN_PROGRAM = ".kibubu"
MOVED_FROM = "moved-from"  # in a home whose move is not finished


class HomeError(Exception):
    """It is not clear where the local cluster is; the message says what to do."""


def is_checkout(program: Path = PROGRAM_FOLDER) -> bool:
    return (program / "proto" / "gen" / "kibubu").is_dir()


def default_home(environment: Mapping[str, str], program: Path = PROGRAM_FOLDER) -> Path:
    """Brings along what release 0.1.0 has left in an installation. Raises HomeError."""
    if is_checkout(program):
        return program / IN_PROGRAM
    usual = "Library/Application Support" if sys.platform == "darwin" else ".local/share"
    old, new = program / IN_PROGRAM, _users_folder(environment, "XDG_DATA_HOME", usual)
    if not (os.path.lexists(old) or os.path.lexists(new / MOVED_FROM)):
        return new
    from cluster.operations.home_move import settle

    return settle(old, new, _say_once)


@functools.cache
def _say_once(line: str) -> None:
    print(line, file=sys.stderr)


def cache_folder(environment: Mapping[str, str]) -> Path:
    """For what can be made again. Raises HomeError."""
    chosen = environment.get("KIBUBU_CACHE")
    return Path(chosen).absolute() if chosen else _users_folder(environment, "XDG_CACHE_HOME", ".cache")


def _users_folder(environment: Mapping[str, str], variable: str, usual: str) -> Path:
    chosen = Path(environment.get(variable, ""))
    if chosen.is_absolute():  # the XDG specification says to ignore any other
        return chosen / "kibubu"
    try:
        return Path(environment.get("HOME") or Path.home()).absolute() / usual / "kibubu"
    except RuntimeError:
        raise HomeError(f"this user has no home folder: set HOME or {variable}") from None
