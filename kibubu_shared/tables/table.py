"""Reads an uploaded table into lines whose cells are accessed through their columns.

Errors in cells are collected, so that all of them can be reported at once and the faulty lines written to a file.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, TextIO, TypeVar

from kibubu_client.amounts import currencies_named
from kibubu_shared.tables import limits, text_files, values, workbooks
from kibubu_shared.tables.header import Cells, Column, Header, best_header, folded, name_and_unit, spellings
from kibubu_shared.tables.problems import Problem, TableError, quoted

Value = TypeVar("Value")
PROBLEM = Column("problem")  # the extra column in the file of faulty lines
_TOTAL = spellings("total, totals, subtotal, sum, jumla, totaux, somme, soustotal, soma, jimla, jimilla, apapo, lapapo")
_LONG_NUMBER = re.compile(r"(\+?[0-9]{2,6})([0-9]{3})([0-9]{6})")
_DIGIT = re.compile(r"[0-9]")


@dataclass(frozen=True, slots=True)
class ReadOptions:
    """The user's options for reading a file, for properties that cannot be detected from its content."""

    encoding: str = ""
    decimal_mark: str = ""
    sheet: str = ""
    names_flags: bool = True  # whether error messages may suggest command-line flags
    allows_other_sheets: bool = True  # whether a sheet may be left unread, although the user has chosen none
    fills_merged: bool = False  # whether a merged cell applies to each of its rows, instead of being their total


AS_FOUND = ReadOptions()


class Line(NamedTuple):
    number: int
    cells: list[str]


class Table:
    def __init__(self, header: Header, lines: list[Line], separator: str, saved: ReadOptions) -> None:
        self.header = header
        self.lines = lines  # the non-empty lines below the header
        self.problems: list[Problem] = []
        self.places = {column: header.place_of(column, own_name_wins=not column.is_needed) for column in header.places}
        self.separator = separator
        self._saved = saved
        self._decimal_marks: dict[tuple[Column, str], str] = {}  # cached for each column and currency

    def text(self, line: Line, column: Column) -> str:
        at = self.places.get(column, len(line.cells))
        return line.cells[at] if at < len(line.cells) else ""

    def value(self, line: Line, column: Column, read: Callable[[str], Value]) -> Value | None:
        """Parse a cell with `read`.

        Return None if the cell is optional and empty, or invalid, which records a problem.
        """
        text = self.text(line, column)
        try:
            return read(text) if text or column.is_needed else None
        except ValueError as error:
            self.refuse(line, column, str(error))
            return None

    def amount_minor(self, line: Line, column: Column, letters: str) -> int | None:
        return self.value(line, column, lambda text: self._amount_minor(text, column, letters))

    def _amount_minor(self, text: str, column: Column, letters: str) -> int:
        if (decimal_mark := self._decimal_marks.get((column, letters))) is None:
            decimal_mark = self._decimal_marks[column, letters] = self._decimal_mark(column, letters)
        try:
            return values.amount_minor(text, letters, decimal_mark)
        except values.AmbiguousError as error:
            mark = "comma" if re.search(r"[0-9]\.[0-9]", text) else "point"
            way = f"pass --decimal-mark {mark}" if self._saved.names_flags else f"choose the decimal {mark}"
            raise ValueError(f"{error}, or {way} if the first is meant") from error

    def _decimal_mark(self, column: Column, letters: str) -> str:
        title = self.header.titles[self.places[column]]
        unit = name_and_unit(title)[1]
        if "%" in title or (unit and letters not in currencies_named(unit)):  # titles such as (USD), ('000) or (cents)
            raise ValueError(f"must be in {letters}, and the column's title is {quoted(title)}")
        cells = {self.text(line, column) for line in self.lines}
        return self._saved.decimal_mark or values.decimal_mark_of(cells, self.separator)

    def refuse(self, line: Line, column: Column, rule: str) -> None:
        self.problems.append(Problem(line.number, column.name, rule))

    def refused(self) -> set[int]:
        return {problem.line for problem in self.problems}

    def error(self) -> TableError:
        in_order = sorted(self.problems, key=lambda problem: problem.line)
        return TableError(in_order)

    def check(self) -> None:
        if self.problems:
            raise self.error()

    def unread(self) -> dict[int, str]:
        """Return the titles of the unrecognised columns, by index."""
        return {at: title for at, title in enumerate(self.header.titles) if at not in self.places.values()}

    def write_errors(self, file: TextIO, added: Mapping[Column, Callable[[Line], str]]) -> None:
        """Write the faulty lines as CSV, with a `problem` column and the `added` columns.

        The new columns come first, so that a line with too many cells still has too many.
        """
        complaints: dict[int, list[str]] = {}
        for problem in self.problems:
            complaints.setdefault(problem.line, []).append(f"{problem.column}: {problem.rule}")
        front = {PROBLEM: lambda line: " / ".join(complaints[line.number]), **added}
        replaced = {self.places.get(column) for column in front}
        phones = {at for column, at in self.places.items() if column.name == "phone"}
        writer = csv.writer(file, delimiter=self.separator)

        def write(first: Iterable[str], cells: list[str]) -> None:
            kept = (
                for_spreadsheet(one) if at in phones else values.as_text(one)
                for at, one in enumerate(cells)
                if at not in replaced
            )
            writer.writerow([*map(values.as_text, first), *kept])

        write((column.name for column in front), self.header.titles)
        for line in self.lines:
            if line.number in complaints:
                write((make(line) for make in front.values()), line.cells)


def for_spreadsheet(cell: str) -> str:
    """Escape a phone number so that a spreadsheet neither runs it as a formula nor rounds it to 2.54712E+11.

    The spaces that this adds do not change a phone number, but they would change any other identifier.
    """
    long = _LONG_NUMBER.fullmatch(cell)
    return values.as_text(" ".join(long.groups()) if long else cell)


def says_total(cell: str) -> bool:
    return any(folded(word) in _TOTAL for word in cell.split(None, 2)[:2])


def read_table(path: Path, columns: Sequence[Column], saved: ReadOptions = AS_FOUND, *, line_break: str = "") -> Table:
    """Read a CSV file or a workbook into a `Table`. Raise TableError if the file as a whole is unusable.

    `line_break` replaces each line break within a cell, which otherwise becomes a space.
    """
    known = (*columns, PROBLEM)
    separator, cells = _opened(_content(path), path.name, known, saved)
    if line_break:
        cells = ((number, [line_break.join(one.strip().splitlines()) for one in raw]) for number, raw in cells)
    lines = list(_cleaned([*_within_limits(cells)]))  # An oversized file is rejected before any cell is parsed.
    header = best_header(lines, known)
    if missing := header.missing(known):
        there = f"it has {', '.join(map(quoted, header.titles[:12]))}" if lines else "the file is empty"
        ours = ", ".join(column.name for column in columns)
        raise TableError(
            [f"line {header.line}: has no column {one} ({there}); the expected columns are {ours}" for one in missing]
        )
    # A printed report repeats its header on each page.
    below = [line for line in lines if line.number > header.line and line.cells != header.titles]
    table = Table(header, below, separator, saved)
    _check_above(table, [line for line in lines if line.number < header.line])
    if not below:
        raise TableError("the file has no rows")
    for line in below:
        if len(line.cells) > len(header.titles):
            rule = (
                "the line has more fields than the header: give each column a title, and put amounts such as "
                "2,000 in quotes"
            )
            table.refuse(line, columns[0], rule)
    return table


def read_lines(path: Path, columns: Sequence[Column], saved: ReadOptions = AS_FOUND) -> tuple[str, list[Line]]:
    """Return the separator and all non-empty lines of a table whose header may be unknown or absent.

    `columns` only help to find the separator and the sheet.
    """
    separator, cells = _opened(_content(path), path.name, columns, saved, needs_header=False)
    return separator, list(_cleaned([*_within_limits(cells)]))


def stream_lines(
    content: bytes, name: str, columns: Sequence[Column], saved: ReadOptions
) -> tuple[str, Iterator[Line]]:
    """Return the separator and the non-empty lines of a table that may be too long to keep whole."""
    separator, cells = _opened(content, name, columns, saved, scale=limits.STREAMED_SCALE)
    return separator, _cleaned(_within_limits(cells, limits.STREAMED_SCALE))


def _content(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(limits.FILE_BYTES_MAX + 1)


def _opened(
    content: bytes, name: str, columns: Sequence[Column], saved: ReadOptions, *, needs_header: bool = True,
    scale: int = 1,
) -> tuple[str, Iterator[Cells]]:  # fmt: skip
    if len(content) > scale * limits.FILE_BYTES_MAX:
        raise TableError(f"{name}: at most {scale * limits.FILE_BYTES_MAX:,} bytes")
    if workbooks.is_workbook(content):
        filled_max = scale * limits.FILLED_LINES_MAX
        return ",", workbooks.sheet_lines(
            content, name, columns, saved.sheet, filled_max, names_flags=saved.names_flags,
            allows_other_sheets=saved.allows_other_sheets, fills_merged=saved.fills_merged, scale=scale,
        )  # fmt: skip
    text = text_files.decoded(content, saved.encoding, names_flags=saved.names_flags).rstrip()
    if workbooks.is_markup_table(text):
        # Unlike a comma, a tab implies no decimal mark.
        return "\t", workbooks.markup_lines(text, fills_merged=saved.fills_merged)
    if max(text.count("\n"), text.count("\r")) >= limits.LINES_MAX:
        raise TableError(f"{name}: at most {limits.LINES_MAX:,} lines")
    head = text[: text_files.HEAD_BYTES]
    separator = text_files.layout_of(head, columns)[0] if needs_header else text_files.separator_of(head, columns)
    return separator, text_files.lines_of(text, separator)


def _within_limits(lines: Iterable[Cells], scale: int = 1) -> Iterator[Cells]:
    """Yield the non-empty lines, or raise TableError if there are too many lines, columns or cells."""
    filled_max, cells_max = scale * limits.FILLED_LINES_MAX, scale * limits.CELLS_MAX
    filled = cells_total = 0
    for number, cells in lines:
        cells_total += len(cells)
        if len(cells) > limits.COLUMNS_MAX or cells_total > cells_max:
            raise TableError(f"line {number}: at most {limits.COLUMNS_MAX} columns and {cells_max:,} cells")
        if any(cells):
            if (filled := filled + 1) > filled_max:
                raise TableError(f"line {number}: at most {filled_max:,} lines that are not empty")
            yield number, cells


def _cleaned(lines: Iterable[Cells]) -> Iterator[Line]:
    for number, raw in lines:
        cells = [cell and values.cleaned(cell) for cell in raw]
        while cells and not cells[-1]:
            cells.pop()
        if cells:
            yield Line(number, cells)


def _check_above(table: Table, above: list[Line]) -> None:
    """Raise TableError if a line above the header looks like a data row.

    Lines above the header are skipped as titles, and rows that sorting has moved there must not be lost with them.
    """
    needed = [column for column in table.places if column.is_needed]
    for line in above:
        cells = [table.text(line, column) for column in needed]
        for row in table.lines[:1]:
            if len(line.cells) == 1 < len(row.cells) and not any(_shape(cells)):
                continue  # a title, which resembles a row if a name is the only required column
            if all(cells) and _shape(cells) == _shape(table.text(row, column) for column in needed):
                raise TableError(
                    f"line {line.number}: looks like a row, but is above the header: move it below the "
                    "header, or delete it"
                )


def _shape(cells: Iterable[str]) -> list[bool]:
    """Return, for each cell, whether more than a third of its characters are digits."""
    return [3 * len(_DIGIT.findall(cell)) > len(cell) for cell in cells]
