"""This module exports a table as CSV, .xlsx or PDF.

Identifiers are exported unchanged, and text that a user entered is never interpreted as a formula or as markup.
"""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from decimal import Decimal
from itertools import islice
from typing import Any

from starlette.responses import Response

from console.errors import RefusedError
from console.languages import N_
from console.limits import PDF_ROWS_MAX, SHEET_ROWS_MAX
from kibubu_client.currencies import Currency
from kibubu_client.operator import current_operator
from kibubu_shared.admin.money import plain
from kibubu_shared.process import extras
from kibubu_shared.tables.values import as_text

PDF_CELL_CHARACTERS_MAX = 240  # this many fit on a page in the narrowest column, and a row cannot span pages
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\ufffe\uffff]")
_INTERNATIONAL_NUMBER = re.compile(r"\+[0-9]{7,15}")  # starts like a formula, but cannot run anything
_SPREADSHEET_DIGITS_MAX = 15  # a spreadsheet rounds longer numbers
_COLUMN_WIDTH_MAX = 50
_XLSX = "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet"
_MEDIA_TYPES = {"csv": "text/csv", "xlsx": _XLSX, "pdf": "application/pdf"}
_FORMULA_WITHIN = re.compile(r';(?="?[=+@-])')  # a French spreadsheet starts a new cell at each semicolon
_NOT_OF_FILE_NAME = re.compile(r"[^0-9A-Za-z._-]")


@dataclass(frozen=True, slots=True)
class Amount:
    minor: int
    currency: Currency


@dataclass(frozen=True, slots=True)
class Percent:
    part: int
    whole: int

    @property
    def rounded(self) -> Decimal:
        """The percentage with two decimals. It is rounded down, so that a shortfall never appears as 100 %."""
        return Decimal(self.part * 10_000 // self.whole).scaleb(-2)


Cell = str | int | Amount | Percent  # an identifier is a str, even if it has only digits
Rows = Sequence[Sequence[Cell]]
RowSource = Iterable[Sequence[Cell]]  # may be a generator, which is read only up to the format's limit


class Total(list[Cell]):
    """A row that a workbook shows in bold."""


@dataclass(frozen=True, slots=True)
class Sheet:
    name: str  # the file name without its extension
    heading: str
    titles: Sequence[str]
    rows: RowSource


def download(sheet: Sheet, ending: str) -> Response:
    """Return the sheet as a file. An unknown `ending` means CSV. A sheet with too many rows is refused, never cut."""
    ending = ending if ending in ("xlsx", "pdf") else "csv"
    rows_max = PDF_ROWS_MAX if ending == "pdf" else SHEET_ROWS_MAX
    rows = list(islice(sheet.rows, rows_max + 1))
    if len(rows) > rows_max:
        raise RefusedError(
            N_("A download in this format is limited to {count} rows. Choose a shorter period."), count=f"{rows_max:,}"
        )
    write = {"csv": _csv, "xlsx": _xlsx, "pdf": _pdf}[ending]
    return attachment(write(sheet, rows), _MEDIA_TYPES[ending], f"{sheet.name}.{ending}")


def download_workbook(name: str, sheets: Sequence[Sheet]) -> Response:
    """Return short sheets as one .xlsx file that is fit to print. Each sheet's `name` is the title of its tab."""
    from openpyxl import Workbook  # slow to import

    book = Workbook(write_only=True)
    for sheet in sheets:
        page, rows = book.create_sheet(sheet.name), list(sheet.rows)
        page.sheet_properties.pageSetUpPr.fitToPage = True
        page.page_setup.fitToHeight, page.page_setup.orientation = 0, "landscape"
        _fit_columns(page, sheet.titles, rows)
        page.append([_typed(page, sheet.heading, is_bold=True)])
        page.append([])
        sides = ["left" if all(isinstance(cell, str) for cell in one) else "right" for one in zip(*rows, strict=True)]
        for row in (Total(sheet.titles), *rows):
            cells = zip(row, sides or ["left"] * len(row), strict=True)
            page.append([_typed(page, cell, is_bold=isinstance(row, Total), side=side) for cell, side in cells])
    return attachment(_saved(book), _XLSX, f"{name}.xlsx")


def attachment(body: bytes, media_type: str, file_name: str) -> Response:
    file_name = _NOT_OF_FILE_NAME.sub("_", file_name)
    return Response(body, media_type=media_type, headers={"content-disposition": f'attachment; filename="{file_name}"'})


def _csv(sheet: Sheet, rows: Rows) -> bytes:
    """Return the CSV with a byte order mark, without which Excel misreads accents."""
    text = io.StringIO()
    csv.writer(text).writerows([_for_programs(cell) for cell in row] for row in (sheet.titles, *rows))
    return text.getvalue().encode("utf-8-sig")


def _for_programs(cell: Cell) -> str:
    if isinstance(cell, Amount):
        return plain(cell.minor, cell.currency)
    if isinstance(cell, Percent):
        return str(cell.rounded)
    if not isinstance(cell, str) or _INTERNATIONAL_NUMBER.fullmatch(cell):
        return str(cell)
    return as_text(_FORMULA_WITHIN.sub("; ", _CONTROL.sub(" ", cell).strip()))


def _xlsx(sheet: Sheet, rows: Rows) -> bytes:
    """Return a workbook in which each cell has a type, so that text needs no escape and keeps its leading zeros."""
    from openpyxl import Workbook  # slow to import

    book = Workbook(write_only=True)
    page = book.create_sheet(current_operator().brand.replace("'", ""))  # Excel refuses an apostrophe at either end.
    page.freeze_panes = "A2"
    _fit_columns(page, sheet.titles, rows)
    for row in (sheet.titles, *rows):
        page.append([_typed(page, cell) for cell in row])
    return _saved(book)


def _fit_columns(page: Any, titles: Sequence[str], rows: Rows) -> None:
    from openpyxl.utils import get_column_letter

    for number, column in enumerate(zip(titles, *rows[:100], strict=False), 1):
        width = max(len(_for_people(cell)) for cell in column) * 9 // 8 + 2  # bold digits are wider
        page.column_dimensions[get_column_letter(number)].width = min(width, _COLUMN_WIDTH_MAX)


def _typed(page: Any, cell: Cell, *, is_bold: bool = False, side: str = "") -> object:
    """Return a spreadsheet's cell. With a `side`, it is aligned there, and long text wraps."""
    from openpyxl import styles
    from openpyxl.cell import WriteOnlyCell

    if cell == "":
        return None
    value, number_format = _for_spreadsheets(cell)
    written = WriteOnlyCell(page, value)
    written.number_format = number_format
    if isinstance(value, str):
        written.data_type = "s"  # openpyxl takes "=1+1" for a formula and "#N/A" for an error
    if is_bold:
        written.font = styles.Font(name=styles.DEFAULT_FONT.name, size=styles.DEFAULT_FONT.size, bold=True)
    if side:
        written.alignment = styles.Alignment(horizontal=side, vertical="top", wrap_text=True)
    return written


def _saved(book: Any) -> bytes:
    file = io.BytesIO()
    book.save(file)
    return file.getvalue()


def _for_spreadsheets(cell: Cell) -> tuple[str | Decimal, str]:
    """Return a cell's value and its number format."""
    if isinstance(cell, str):
        return _CONTROL.sub(" ", cell), "@"
    if isinstance(cell, Percent):
        return cell.rounded.scaleb(-2), "0.00%"
    number = Decimal(_for_programs(cell))
    if len(number.as_tuple().digits) > _SPREADSHEET_DIGITS_MAX:
        return str(number), "@"
    if isinstance(cell, Amount):
        return number, f"#,##0.{'0' * cell.currency.exponent}".rstrip(".")
    return number, "0"


def _for_people(cell: Cell) -> str:
    if isinstance(cell, Amount):
        return cell.currency.plain(cell.minor)
    if isinstance(cell, Percent):
        return f"{cell.rounded} %"
    if isinstance(cell, str):
        return " ".join(_CONTROL.sub(" ", cell).split())
    return f"{cell:,}".replace(",", current_operator().marks[0])


def _shortened(text: str) -> str:
    return text if len(text) <= PDF_CELL_CHARACTERS_MAX else f"{text[: PDF_CELL_CHARACTERS_MAX - 1]}…"


def _pdf(sheet: Sheet, rows: Rows) -> bytes:
    if advice := extras.lacking("pdf"):
        raise RefusedError("{advice}", status=501, advice=advice)
    from fpdf.enums import TableCellFillMode  # slow to import, and an optional dependency
    from fpdf.fonts import FontFace

    from kibubu_shared.admin.reports.statement_pdf import FONT, PdfDocument

    pdf = PdfDocument(sheet.heading)
    pdf.set_creator(current_operator().brand)
    pdf.set_title(sheet.heading)
    pdf.add_page(orientation="L" if len(sheet.titles) > 6 else "P")
    pdf.set_font(FONT, "B", 14)
    pdf.multi_cell(0, 9, text=pdf.legible(sheet.heading), new_x="LMARGIN", new_y="NEXT")
    pdf.set_font(FONT, size=8)
    sides = ["LEFT" if isinstance(cell, str) else "RIGHT" for cell in (rows or [sheet.titles])[0]]
    with pdf.table(
        text_align=tuple(sides), line_height=5, borders_layout="NONE",
        headings_style=FontFace(emphasis="BOLD", fill_color=(225, 230, 238)), cell_fill_color=(245, 247, 250),
        cell_fill_mode=TableCellFillMode.ROWS,
    ) as table:  # fmt: skip
        for row in (sheet.titles, *rows):
            table.row([_shortened(pdf.legible(_for_people(cell))) for cell in row])
    return bytes(pdf.output())
