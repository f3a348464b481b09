"""Reads one sheet of an .xlsx or .xls workbook as lines of text.

A file that is named .xls can be an Excel 97-2003 workbook, Excel 2003 XML or an HTML table.

openpyxl streams an .xlsx sheet, so a distant cell costs no memory, and parses it with defusedxml.
"""

from __future__ import annotations

import io
import re
import warnings
import zipfile
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from decimal import Decimal
from html.parser import HTMLParser
from itertools import islice
from typing import Any

from kibubu_shared.tables import limits
from kibubu_shared.tables.header import Cells, Column, best_header
from kibubu_shared.tables.problems import TableError, quoted

_MARKUP_TABLE = re.compile(r"<(?:ss:)?table[\s>]", re.IGNORECASE)
_ROWS, _CELLS, _HIDDEN = ("tr", "row"), ("td", "th", "cell"), ("script", "style", "title")
ZIP, _OLD_EXCEL = b"PK\x03\x04", b"\xd0\xcf\x11\xe0"
# Matches a formula that a program wrote and no spreadsheet has calculated. openpyxl would report an empty cell.
_NO_VALUE = re.compile(rb'<c r="(\w+)"(?: s="\d+"| t="n")*><f[^<]*</f>(?:<v ?/>|<v></v>)?</c>')
_READ_WHOLE = ("xl/styles.xml", "xl/workbook.xml", "[Content_Types].xml")
_MERGED = re.compile(rb'mergeCell ref="([A-Z]{1,3})([0-9]{1,7}):[A-Z]{1,3}([0-9]{1,7})"')
_LITERAL = re.compile(r'"[^"]*"|\\.')  # text that a number format shows as it is
_REPEATED_CHARACTERS_MAX = 200  # a longer merged cell is a note, and repeating it would be slow
Merges = dict[tuple[int, int], int]  # the last line of each merged cell, by its first line and its column's index
_SHOWN_CURRENCY = re.compile(r'\[\$([A-Z]{3})[\]-]|"([A-Z]{3}) ?"')


def is_markup_table(text: str) -> bool:
    return text.lstrip().startswith("<") and _MARKUP_TABLE.search(text) is not None


def markup_lines(text: str, *, fills_merged: bool = False) -> Iterator[Cells]:
    """Yield the rows of all tables in a page, numbered from 1."""
    if text.count("<") > limits.CELLS_MAX:
        raise TableError(f"a web page has at most {limits.CELLS_MAX:,} tags")
    parser = _TableParser()
    try:
        parser.feed(text)
        parser.close()
    except AssertionError as error:  # html.parser reports a malformed declaration this way
        raise TableError("the file is not valid HTML: open it in a spreadsheet and save it as .xlsx") from error
    lines = enumerate((["".join(cell) for cell in row] for row in parser.rows), 1)
    yield from _filled_down(lines, parser.merges) if fills_merged else lines


def _filled_down(lines: Iterable[Cells], merges: Merges) -> Iterator[Cells]:
    """Repeat the text of each merged cell in the lines that it covers, unless a line is otherwise empty."""
    above: dict[int, tuple[int, str]] = {}
    for number, cells in lines:
        if any(map(str.strip, cells)):
            for at, (last, text) in above.items():
                if number <= last:
                    cells.extend([""] * (at + 1 - len(cells)))
                    cells[at] = text
            for at, text in enumerate(cells):
                if (number, at) in merges and len(text) <= _REPEATED_CHARACTERS_MAX:
                    above[at] = merges[number, at], text
        yield number, cells


class _TableParser(HTMLParser):
    """Collects each cell's pieces of text. End tags are optional in HTML, so a new cell or row ends the last one."""

    def __init__(self) -> None:
        super().__init__()
        self.rows: list[list[list[str]]] = []
        self._cell: list[str] | None = None
        self._cells_total = 0
        self._spanned = 0  # the further columns that the last cell covers
        self._covered: dict[int, int] = {}  # for each column, the last row that a cell from above covers
        self.merges: Merges = {}
        self._of_section: list[tuple[int, int]] = []  # the keys of the current section's merges

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        tag = tag.removeprefix("ss:")
        if tag in _ROWS:
            if "ss:index" in dict(attrs):  # Excel has omitted empty rows.
                self._end_merges()
            self.rows.append([])
            self._cell, self._spanned = None, 0
        elif tag in _CELLS and self.rows:
            self._start_cell({name: int(value) for name, value in attrs if value and _is_small_number(value)})
        elif tag in ("table", "tbody", "tfoot"):
            self._end_merges()
        elif tag in _HIDDEN:
            self._cell = None
        elif tag in ("br", "p", "div"):
            self.handle_data(" ")

    def _end_merges(self) -> None:
        while self._of_section:
            first = self._of_section.pop()
            self.merges[first] = min(self.merges[first], len(self.rows))
        self._covered.clear()

    def _start_cell(self, numbers: dict[str, int]) -> None:
        row, number = self.rows[-1], len(self.rows)
        at = max(len(row) + self._spanned, numbers.get("ss:index", 0) - 1)
        while self._covered.get(at, 0) >= number:
            at += 1
        added = at + 1 - len(row)
        self._cells_total += added
        if len(row) + added > limits.COLUMNS_MAX or self._cells_total > limits.CELLS_MAX:
            raise TableError(f"line {number}: at most {limits.COLUMNS_MAX} columns and {limits.CELLS_MAX:,} cells")
        row.extend([] for _ in range(added))
        self._cell, self._spanned = row[-1], max(numbers.get("colspan", 1) - 1, numbers.get("ss:mergeacross", 0))
        if below := max(numbers.get("rowspan", 1) - 1, numbers.get("ss:mergedown", 0)):
            self.merges[number, at] = number + below
            self._of_section.append((number, at))
        if numbers.get("rowspan", 1) > 1:  # Excel's XML gives the index of the cells beside a merged one instead.
            self._covered |= dict.fromkeys(range(at, min(at + self._spanned, limits.COLUMNS_MAX) + 1), number + below)

    def handle_endtag(self, tag: str) -> None:
        if tag == "thead":
            self._end_merges()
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
        self.merges: Merges = {(top + 1, left): bottom for top, bottom, left, _ in sheet.merged_cells}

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


def is_workbook(head: bytes) -> bool:
    return head.startswith((ZIP, _OLD_EXCEL))


def is_bomb(packed_bytes: int, unpacked_bytes: int) -> bool:
    return unpacked_bytes > max(limits.PACKING_FREE_BYTES, limits.PACKING_RATIO_MAX * packed_bytes)


def sheet_lines(
    content: bytes,
    name: str,
    columns: Sequence[Column],
    sheet: str = "",
    filled_max: int = limits.LINES_MAX,
    *,
    names_flags: bool = False,
    allows_other_sheets: bool = True,
    fills_merged: bool = False,
    scale: int = 1,
) -> Iterator[Cells]:
    """Yield the lines of the named sheet, or else of the sheet that has the columns. Raise TableError on failure."""
    import openpyxl  # slow to import, and most tables are text

    def lines_of(sheets: Sequence[Any]) -> Iterator[Cells]:
        chosen = _chosen(sheets, columns, sheet, names_flags, allows_other_sheets)
        return _filled_down(_lines(chosen), _merges(chosen)) if fills_merged else _lines(chosen)

    try:
        if content.startswith(_OLD_EXCEL):
            yield from lines_of(binary_sheets(content))
            return
        _check_archive(content, name, filled_max, scale)
        with io.BytesIO(content) as file, warnings.catch_warnings(action="ignore"):  # warnings about unknown styles
            book = openpyxl.load_workbook(file, read_only=True, data_only=True, keep_links=False)
            yield from lines_of(book.worksheets)
    except TableError:
        raise
    except Exception as error:  # a damaged file can make either library raise anything
        raise TableError(
            f"{name}: is not a readable .xlsx file: save it as .xlsx or CSV, without a password; if "
            "it is a ZIP archive: unpack it first"
        ) from error


def _check_archive(content: bytes, name: str, filled_max: int, scale: int) -> None:
    """Raise TableError if the workbook unpacks to too much. zipfile never unpacks more than the sizes checked here."""
    with zipfile.ZipFile(io.BytesIO(content)) as archive:
        members = archive.infolist()
        unpacked_bytes = sum(member.file_size for member in members)
        is_dense = any(is_bomb(member.compress_size, member.file_size) for member in members)
        if unpacked_bytes > scale * limits.UNPACKED_BYTES_MAX or is_dense or is_bomb(len(content), unpacked_bytes):
            raise TableError(f"{name}: unpacks to too much, {unpacked_bytes:,} bytes: save the sheet as CSV")
        for member in members:
            if member.filename.startswith("xl/worksheets/"):
                _check_sheet(archive.read(member), filled_max, scale * limits.CELLS_MAX)
            elif member.filename in _READ_WHOLE and member.file_size > limits.STYLES_BYTES_MAX:
                raise TableError(f"{name}: has too much formatting: save the sheet as CSV")


def _check_sheet(xml: bytes, filled_max: int, cells_max: int) -> None:
    """Raise TableError if a sheet is too large or has an uncalculated formula.

    Counting tags takes a hundredth of the time of parsing, and openpyxl builds a whole row before it returns it.
    """
    cells = xml.count(b"<c ") + xml.count(b"<c>") + xml.count(b"<c/")
    if xml.count(b"</c></row>") > filled_max or cells > min(cells_max, limits.COLUMNS_MAX * xml.count(b"<row")):
        raise TableError(
            f"a sheet has at most {filled_max:,} lines, {limits.COLUMNS_MAX} columns and {cells_max:,} cells"
        )
    if found := _NO_VALUE.search(xml):
        cell = quoted(found[1].decode())
        raise TableError(f"cell {cell}: a formula without its value: open the file in a spreadsheet and save it")


def _chosen(sheets: Sequence[Any], columns: Sequence[Column], name: str, names_flags: bool, allows_others: bool) -> Any:
    if len(sheets) > limits.SHEETS_MAX:
        raise TableError(f"a workbook has at most {limits.SHEETS_MAX} sheets")
    shown = [one for one in sheets if one.sheet_state == "visible"]
    if name:
        found = [one for one in shown if one.title.strip().casefold() == name.strip().casefold()]
    elif not allows_others and len(filled := [*filter(_is_filled, shown)]) > 1:
        titles = ", ".join(quoted(one.title) for one in filled)
        way = "choose one with --sheet" if names_flags else "save each as a file of its own"
        raise TableError(f"only one sheet is read, but several have content: {titles}. Combine them, or {way}")
    else:
        found = [one for one in shown if not best_header(_lines(one), columns).missing(columns)]
        found = found or [*islice(filter(_is_filled, shown), 1)] or shown[:1]
    if len(found) != 1:
        titles = ", ".join(quoted(one.title) for one in found or shown)
        if not found:
            missing = f"there is no visible sheet {quoted(name)}" if name else "the workbook has no visible sheet"
            missing = f"--sheet: {missing}" if name and names_flags else missing
            raise TableError(f"{missing}; the visible sheets are {titles}" if titles else missing)
        advice = "Choose one with --sheet, or save it" if names_flags else "Save the right one"
        raise TableError(f"several sheets match: {titles}. {advice} as a file of its own")
    return found[0]


def _is_filled(sheet: Any) -> bool:
    return any(any(cells) for _, cells in _lines(sheet))


def _lines(sheet: Any) -> Iterator[Cells]:
    if isinstance(sheet, BinarySheet):
        rows = sheet.rows()
    else:
        sheet.reset_dimensions()  # some programs state a wrong size, and rows beyond it would be lost
        rows = ([(cell.value, cell.number_format or "") for cell in row] for row in sheet.iter_rows())
    for number, cells in enumerate(rows, 1):
        if number > limits.LINES_MAX or len(cells) > limits.COLUMNS_MAX:
            raise TableError(f"line {number}: at most {limits.LINES_MAX:,} lines of {limits.COLUMNS_MAX} columns")
        yield number, [_text(*cell) for cell in cells]


def _merges(sheet: Any) -> Merges:
    from openpyxl.utils import column_index_from_string

    if isinstance(sheet, BinarySheet):
        return sheet.merges
    with sheet._get_source() as xml:  # openpyxl does not report the merged cells of a streamed sheet
        found = _MERGED.findall(xml.read())
    return {(int(top), column_index_from_string(left.decode()) - 1): int(bottom) for left, top, bottom in found}


def _text(value: object, number_format: str) -> str:
    if isinstance(value, datetime):
        return value.isoformat(" ").removesuffix(" 00:00:00")
    if isinstance(value, bool) or not isinstance(value, int | float):
        return "" if value is None else str(value)
    number = Decimal(f"{value:.15g}")  # a spreadsheet keeps 15 digits, so 0.1 + 0.2 is 0.3 there
    if "%" in number_format:
        return f"{number.scaleb(2 if '%' in _LITERAL.sub('', number_format) else 0):f}%"
    # A fourth decimal shows that the point in 1.234 is not a thousands separator.
    text = f"{number:f}0" if number.as_tuple().exponent == -3 else f"{number:f}"
    currency = _SHOWN_CURRENCY.search(number_format)
    return f"{currency[1] or currency[2]} {text}" if currency else text
