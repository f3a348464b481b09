"""Where the local cluster lives when nobody says: beside a checkout's sources, else in the platform's data folder.
Never in an installation, which the next environment replaces."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

PROGRAM_FOLDER = Path(__file__).resolve().parent.parent
IN_PROGRAM = ".kibubu"
MOVED_FROM = "moved-from"  # in a home whose move is not finished


class HomeError(Exception):
    """It is not clear where the local cluster is; the message says what to do."""


def is_checkout(program: Path = PROGRAM_FOLDER) -> bool:
    return (program / "proto" / "gen" / "kibubu").is_dir()


def cache_folder(environment: Mapping[str, str]) -> Path:
    """For what can be made again. Raises HomeError."""
    chosen = environment.get("KIBUBU_CACHE")
    return Path(chosen).absolute() if chosen else users_folder(environment, "XDG_CACHE_HOME", ".cache")


def users_folder(environment: Mapping[str, str], variable: str, usual: str) -> Path:
    chosen = Path(environment.get(variable, ""))
    if chosen.is_absolute():  # the XDG specification says to ignore any other
        return chosen / "kibubu"
    try:
        return Path(environment.get("HOME") or Path.home()).absolute() / usual / "kibubu"
    except RuntimeError:
        raise HomeError(f"this user has no home folder: set HOME or {variable}") from None
