"""Every cell of docs/reference/guards.md is a test that exists and checks something, or a justified exception."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from api_edge.dialects import discover
from tests.guards.entry_points import ENTRY_POINTS
from tests.guards.table import PAGE, ROOT, TESTED, cells_in, function_for, notes_in

GUARD_TESTS = "tests/guards/test_guards.py"
_CHECKS = re.compile(r"\bassert |\bpytest\.raises\(|\.moves_nothing\(")
_REASON_WORDS_MIN = 8


@cache
def _tests_in(file: str) -> dict[str, str]:
    """Returns the code of each test function, without comments."""
    body = ast.parse((ROOT / file).read_text(encoding="utf-8")).body if (ROOT / file).is_file() else []
    functions = (one for one in body if isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef))
    return {one.name: ast.unparse(one) for one in functions if one.name.startswith("test_")}


def _problems_of_test(file: str, name: str) -> Iterator[str]:
    code = _tests_in(file).get(name)
    if code is None:
        yield f"{file}::{name} does not exist"
    elif not _CHECKS.search(code) or re.search(r"pytest\.(mark\.)?(skip|xfail)", code):
        yield f"{file}::{name} checks nothing"


def problems_in(page: str) -> Iterator[str]:
    cells, notes = cells_in(page), notes_in(page)
    for (entry_point, guard), cell in cells.items():
        if cell == TESTED:
            yield from _problems_of_test(GUARD_TESTS, function_for(guard))
        elif cell not in notes:
            yield f"{entry_point}, {guard}: is neither a test nor a note"
    for letter, note in notes.items():
        named = re.findall(r"`(\S+\.py)::(\w+)`", note)
        for file, name in named:
            yield from _problems_of_test(file, name)
        if not named and not (note.startswith("Exception: ") and len(note.split()) > _REASON_WORDS_MIN):
            yield f"note {letter} gives neither a test nor a reason"
        if letter not in cells.values():
            yield f"note {letter} is not used"
    for name in {entry_point for entry_point, _ in cells} ^ set(ENTRY_POINTS):
        yield f"{name} needs both a row and a function"
    for name in set(_tests_in(GUARD_TESTS)) - {function_for(guard) for _, guard in cells}:
        yield f"{name} has no column"


def test_every_cell_is_a_test_or_an_exception_with_its_reason() -> None:
    assert list(problems_in(PAGE.read_text(encoding="utf-8"))) == []


def test_every_http_dialect_is_an_entry_point() -> None:
    assert set(discover()) <= {name.split()[0].lower() for name in ENTRY_POINTS}


@pytest.mark.parametrize(
    ("pattern", "planted", "problem"),
    [
        (r"\| MTN request \| test \|", "| MTN request | |", "MTN request, PIN or right: is neither"),
        (r"\| MTN request \| test \|", "| MTN request |", "MTN request, reference shown: is neither"),
        (r"\| MTN request \| test \|", "| MTN request | z |", "MTN request, PIN or right: is neither"),
        (r"\| MTN request .*\n", "", "MTN request needs both"),
        (r"\| balance cap \|", "| weather |", "test_weather does not exist"),
        (r"::test_a_role_is_refused", "::test_no_role_is_refused", "does not exist"),
        (r"staff/test_roles\.py", "staff/test_gone.py", "does not exist"),
        (r"\*\*a\.\*\* .*", "**a.** Exception: none.", "note a gives neither"),
    ],
)
def test_a_planted_fault_in_the_table_is_found(pattern: str, planted: str, problem: str) -> None:
    page = re.sub(pattern, planted, PAGE.read_text(encoding="utf-8"), count=1)
    assert any(problem in found for found in problems_in(page))


@pytest.mark.parametrize(
    "code", ["def test_x():\n    pass  # assert x", "@pytest.mark.skip\ndef test_x():\n    assert x"]
)
def test_a_test_that_checks_nothing_is_found(code: str, tmp_path: Path) -> None:
    (file := tmp_path / "test_empty.py").write_text(code, encoding="utf-8")
    assert list(_problems_of_test(str(file), "test_x")) == [f"{file}::test_x checks nothing"]
