"""Reads the table of entry points and guards in docs/reference/guards.md."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs" / "reference" / "guards.md"
TESTED = "test"


def cells_in(page: str) -> dict[tuple[str, str], str]:
    """Returns each cell by its entry point and its guard. A cell that a short row lacks is empty."""
    table = page[page.index("| entry point |") :].partition("\n\n")[0]
    (_, *guards), _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in table.splitlines())
    return {(name, guard): "".join(row[at : at + 1]) for name, *row in rows for at, guard in enumerate(guards)}


def notes_in(page: str) -> dict[str, str]:
    return dict(re.findall(r"^- \*\*(\w+)\.\*\* *(.*(?:\n  .*)*)", page, re.MULTILINE))


def function_for(guard: str) -> str:
    return "test_" + guard.lower().replace(" ", "_")


def entry_points_tested_by(function: str) -> list[str]:
    cells = cells_in(PAGE.read_text(encoding="utf-8"))
    return [name for (name, guard), cell in cells.items() if cell == TESTED and function_for(guard) == function]
