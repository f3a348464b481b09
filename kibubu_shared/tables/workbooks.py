"""Reads one sheet of an .xlsx or .xls workbook as lines of text.

openpyxl streams an .xlsx sheet, so a distant cell costs no memory, and parses it with defusedxml.
"""

from __future__ import annotations

import io
import re
import warnings
import zipfile
from collections.abc import Iterator, Sequence
from datetime import datetime
from decimal import Decimal
from typing import Any

from kibubu_shared.tables import limits, xls_files
from kibubu_shared.tables.header import Cells, Column, best_header
from kibubu_shared.tables.problems import TableError, quoted

ZIP, _OLD_EXCEL = b"PK\x03\x04", b"\xd0\xcf\x11\xe0"
# Matches a formula that a program wrote and no spreadsheet has calculated. openpyxl would report an empty cell.
_NO_VALUE = re.compile(rb'<c r="(\w+)"(?: s="\d+"| t="n")*><f[^<]*</f>(?:<v ?/>|<v></v>)?</c>')
_READ_WHOLE = ("xl/styles.xml", "xl/workbook.xml", "[Content_Types].xml")
_SHOWN_CURRENCY = re.compile(r'\[\$([A-Z]{3})[\]-]|"([A-Z]{3}) ?"')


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
    scale: int = 1,
) -> Iterator[Cells]:
    """Yield the lines of the named sheet, or else of the sheet that has the columns. Raise TableError on failure."""
    import openpyxl  # slow to import, and most tables are text

    try:
        if content.startswith(_OLD_EXCEL):
            yield from _lines(_chosen(xls_files.binary_sheets(content), columns, sheet, names_flags))
            return
        _check_archive(content, name, filled_max, scale)
        with io.BytesIO(content) as file, warnings.catch_warnings(action="ignore"):  # warnings about unknown styles
            book = openpyxl.load_workbook(file, read_only=True, data_only=True, keep_links=False)
            yield from _lines(_chosen(book.worksheets, columns, sheet, names_flags))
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


def _chosen(sheets: Sequence[Any], columns: Sequence[Column], name: str, names_flags: bool) -> Any:
    if len(sheets) > limits.SHEETS_MAX:
        raise TableError(f"a workbook has at most {limits.SHEETS_MAX} sheets")
    shown = [one for one in sheets if one.sheet_state == "visible"]
    if name:
        found = [one for one in shown if one.title.strip().casefold() == name.strip().casefold()]
    else:
        found = [one for one in shown if not best_header(_lines(one), columns).missing(columns)] or _first_filled(shown)
    if len(found) != 1:
        titles = ", ".join(quoted(one.title) for one in found or shown)
        if not found:
            missing = f"there is no visible sheet {quoted(name)}" if name else "the workbook has no visible sheet"
            missing = f"--sheet: {missing}" if name and names_flags else missing
            raise TableError(f"{missing}; the visible sheets are {titles}" if titles else missing)
        advice = "Choose one with --sheet, or save it" if names_flags else "Save the right one"
        raise TableError(f"several sheets match: {titles}. {advice} as a file of its own")
    return found[0]


def _first_filled(sheets: list[Any]) -> list[Any]:
    return next(([one] for one in sheets if any(any(cells) for _, cells in _lines(one))), sheets[:1])


def _lines(sheet: Any) -> Iterator[Cells]:
    if isinstance(sheet, xls_files.BinarySheet):
        rows = sheet.rows()
    else:
        sheet.reset_dimensions()  # some programs state a wrong size, and rows beyond it would be lost
        rows = ([(cell.value, cell.number_format or "") for cell in row] for row in sheet.iter_rows())
    for number, cells in enumerate(rows, 1):
        if number > limits.LINES_MAX or len(cells) > limits.COLUMNS_MAX:
            raise TableError(f"line {number}: at most {limits.LINES_MAX:,} lines of {limits.COLUMNS_MAX} columns")
        yield number, [_text(*cell) for cell in cells]


def _text(value: object, number_format: str) -> str:
    if isinstance(value, datetime):
        return value.isoformat(" ").removesuffix(" 00:00:00")
    if isinstance(value, bool) or not isinstance(value, int | float):
        return "" if value is None else str(value)
    number = Decimal(f"{value:.15g}")  # a spreadsheet keeps 15 digits, so 0.1 + 0.2 is 0.3 there
    if "%" in number_format:
        return f"{number.scaleb(2):f}%"
    # A fourth decimal shows that the point in 1.234 is not a thousands separator.
    text = f"{number:f}0" if number.as_tuple().exponent == -3 else f"{number:f}"
    currency = _SHOWN_CURRENCY.search(number_format)
    return f"{currency[1] or currency[2]} {text}" if currency else text
