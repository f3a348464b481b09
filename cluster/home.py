"""Chooses the local cluster's default folder: inside a source checkout, or else in the user's data folder.

It is never inside an installation, because a new virtual environment would replace it.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

PROGRAM_FOLDER = Path(__file__).resolve().parent.parent
IN_PROGRAM = ".kibubu"
MOVED_FROM = "moved-from"  # This file marks a home folder whose move is not finished.


class HomeError(Exception):
    """The local cluster's folder cannot be determined. The message says what to do."""


def is_checkout(program: Path = PROGRAM_FOLDER) -> bool:
    return (program / "proto" / "gen" / "kibubu").is_dir()


def cache_folder(environment: Mapping[str, str]) -> Path:
    """Return the folder for files that can be recreated. Raises HomeError."""
    chosen = environment.get("KIBUBU_CACHE")
    return Path(chosen).absolute() if chosen else users_folder(environment, "XDG_CACHE_HOME", ".cache")


def users_folder(environment: Mapping[str, str], variable: str, usual: str) -> Path:
    chosen = Path(environment.get(variable, ""))
    if chosen.is_absolute():  # The XDG specification says to ignore relative paths.
        return chosen / "kibubu"
    try:
        return Path(environment.get("HOME") or Path.home()).absolute() / usual / "kibubu"
    except RuntimeError:
        raise HomeError(f"this user has no home folder: set HOME or {variable}") from None
