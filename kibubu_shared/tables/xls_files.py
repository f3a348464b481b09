"""Reads the files that are named .xls: Excel 97-2003 workbooks, Excel 2003 XML, and HTML tables."""

from __future__ import annotations

import io
import re
from collections.abc import Iterator
from html.parser import HTMLParser
from typing import Any

from kibubu_shared.tables import limits
from kibubu_shared.tables.header import Cells
from kibubu_shared.tables.problems import TableError

_MARKUP_TABLE = re.compile(r"<(?:ss:)?table[\s>]", re.IGNORECASE)
_ROWS, _CELLS, _HIDDEN = ("tr", "row"), ("td", "th", "cell"), ("script", "style", "title")


def is_markup_table(text: str) -> bool:
    return text.lstrip().startswith("<") and _MARKUP_TABLE.search(text) is not None


def markup_lines(text: str) -> Iterator[Cells]:
    """Yield the rows of all tables in a page, numbered from 1."""
    if text.count("<") > limits.CELLS_MAX:
        raise TableError(f"a web page has at most {limits.CELLS_MAX:,} tags")
    parser = _TableParser()
    try:
        parser.feed(text)
        parser.close()
    except AssertionError as error:  # html.parser reports a malformed declaration this way
        raise TableError("the file is not valid HTML: open it in a spreadsheet and save it as .xlsx") from error
    yield from enumerate((["".join(cell) for cell in row] for row in parser.rows), 1)


class _TableParser(HTMLParser):
    """Collects each cell's pieces of text. End tags are optional in HTML, so a new cell or row ends the last one."""

    def __init__(self) -> None:
        super().__init__()
        self.rows: list[list[list[str]]] = []
        self._cell: list[str] | None = None
        self._cells_total = 0
        self._spanned = 0  # the further columns that the last cell covers

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        tag = tag.removeprefix("ss:")
        if tag in _ROWS:
            self.rows.append([])
            self._cell, self._spanned = None, 0
        elif tag in _CELLS and self.rows:
            self._start_cell({name: int(value) for name, value in attrs if value and _is_small_number(value)})
        elif tag in _HIDDEN:
            self._cell = None
        elif tag in ("br", "p", "div"):
            self.handle_data(" ")

    def _start_cell(self, numbers: dict[str, int]) -> None:
        row = self.rows[-1]
        added = 1 + max(self._spanned, numbers.get("ss:index", 0) - 1 - len(row))
        self._cells_total += added
        if len(row) + added > limits.COLUMNS_MAX or self._cells_total > limits.CELLS_MAX:
            raise TableError(
                f"line {len(self.rows)}: at most {limits.COLUMNS_MAX} columns and {limits.CELLS_MAX:,} cells"
            )
        row.extend([] for _ in range(added))
        self._cell, self._spanned = row[-1], max(numbers.get("colspan", 1) - 1, numbers.get("ss:mergeacross", 0))

    def handle_endtag(self, tag: str) -> None:
        if tag.removeprefix("ss:") in (*_CELLS, *_ROWS, "table"):
            self._cell = None

    def handle_data(self, data: str) -> None:
        if self._cell is not None:
            self._cell.append(data)


def _is_small_number(text: str) -> bool:
    return text.isdecimal() and len(text) < 5


class BinarySheet:
    """A sheet of an Excel 97-2003 workbook, with the attributes of an openpyxl sheet that Kibubu reads."""

    def __init__(self, sheet: Any) -> None:
        self._sheet = sheet
        self.title, self.sheet_state = sheet.name, "hidden" if sheet.visibility else "visible"

    def rows(self) -> Iterator[list[tuple[object, str]]]:
        """Yield the value and the number format of each cell, row by row."""
        import xlrd

        book = self._sheet.book

        def read(cell: Any) -> tuple[object, str]:
            if cell.ctype == xlrd.XL_CELL_DATE:
                return xlrd.xldate_as_datetime(cell.value, book.datemode), ""
            if cell.ctype == xlrd.XL_CELL_ERROR:  # its value is a number, which must not be read as an amount
                return xlrd.error_text_from_code[cell.value], ""
            if cell.ctype == xlrd.XL_CELL_BOOLEAN:
                return bool(cell.value), ""
            shown = book.format_map.get(book.xf_list[cell.xf_index].format_key)
            return cell.value, (shown.format_str or "") if shown else ""

        return ([read(cell) for cell in row] for row in self._sheet.get_rows())


def binary_sheets(content: bytes) -> list[BinarySheet]:
    """Return the sheets of a workbook. A damaged file may raise any exception."""
    import xlrd  # slow to import, and most tables are text

    book = xlrd.open_workbook(file_contents=content, logfile=io.StringIO(), formatting_info=True, ragged_rows=True,
                              on_demand=True)  # fmt: skip
    if book.nsheets > limits.SHEETS_MAX:
        raise TableError(f"a workbook has at most {limits.SHEETS_MAX} sheets")
    sheets, cells_total = [], 0
    for number in range(book.nsheets):  # One far cell pads its whole row, so a small file can fill much memory.
        sheet = book.sheet_by_index(number)
        cells_total += sum(map(sheet.row_len, range(sheet.nrows)))
        if cells_total > limits.CELLS_MAX:
            raise TableError(f"a workbook has at most {limits.CELLS_MAX:,} cells")
        sheets.append(BinarySheet(sheet))
    return sheets
