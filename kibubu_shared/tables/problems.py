"""Defines the errors of a table, each with its line and column."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from kibubu_shared.tables.limits import PROBLEMS_MAX

_QUOTED_CHARACTERS_MAX = 40


class Problem(NamedTuple):
    line: int
    column: str
    rule: str

    def __str__(self) -> str:
        return f"line {self.line}, {self.column}: {self.rule}"


class TableError(Exception):
    """The table is invalid. Each line of the message describes one problem."""

    def __init__(self, problems: str | Sequence[Problem | str]) -> None:
        super().__init__(problems if isinstance(problems, str) else "\n".join(map(str, problems[:PROBLEMS_MAX])))


def quoted(text: str) -> str:
    """Return `text` shortened, quoted and escaped, so that it is safe to print in a terminal."""
    return repr(text[:_QUOTED_CHARACTERS_MAX])
