"""This module exports a table as CSV or PDF. Text that a user entered is never interpreted as a formula or as
markup.
"""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Sequence
from dataclasses import dataclass

from starlette.responses import Response

from console.errors import RefusedError
from console.languages import N_
from console.limits import PDF_ROWS_MAX, SHEET_ROWS_MAX
from kibubu_admin import extras
from kibubu_admin.money import plain
from kibubu_client.currencies import Currency
from kibubu_tables.table import for_spreadsheet

PDF_CELL_CHARACTERS_MAX = 240  # this many fit on a page in the narrowest column, and a row cannot span pages
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")
_FORMULA_WITHIN = re.compile(r';(?="?[=+@-])')  # a French spreadsheet starts a new cell at each semicolon
_NOT_OF_FILE_NAME = re.compile(r"[^0-9A-Za-z._-]")


@dataclass(frozen=True, slots=True)
class Amount:
    minor: int
    currency: Currency


Cell = str | int | Amount


@dataclass(frozen=True, slots=True)
class Sheet:
    name: str  # the file name without its extension
    heading: str
    titles: Sequence[str]
    rows: Sequence[Sequence[Cell]]


def download(sheet: Sheet, ending: str) -> Response:
    rows_max = PDF_ROWS_MAX if ending == "pdf" else SHEET_ROWS_MAX
    if len(sheet.rows) > rows_max:
        raise RefusedError(
            N_("A download in this format is limited to {count} rows. Choose a shorter period."), count=f"{rows_max:,}"
        )
    body, kind = (_pdf(sheet), "application/pdf") if ending == "pdf" else (_csv(sheet), "text/csv")
    return attachment(body, kind, f"{sheet.name}.{'pdf' if ending == 'pdf' else 'csv'}")


def attachment(body: bytes, media_type: str, file_name: str) -> Response:
    file_name = _NOT_OF_FILE_NAME.sub("_", file_name)
    return Response(body, media_type=media_type, headers={"content-disposition": f'attachment; filename="{file_name}"'})


def _csv(sheet: Sheet) -> bytes:
    """Return the CSV with a byte order mark, without which Excel misreads accents."""
    text = io.StringIO()
    csv.writer(text).writerows([_for_programs(cell) for cell in row] for row in (sheet.titles, *sheet.rows))
    return text.getvalue().encode("utf-8-sig")


def _for_programs(cell: Cell) -> str:
    if isinstance(cell, Amount):
        return plain(cell.minor, cell.currency)
    return for_spreadsheet(_FORMULA_WITHIN.sub("; ", _one_line(cell))) if isinstance(cell, str) else str(cell)


def _for_people(cell: Cell) -> str:
    if isinstance(cell, Amount):
        return cell.currency.plain(cell.minor)
    return _one_line(cell) if isinstance(cell, str) else f"{cell:,}"


def _one_line(text: str) -> str:
    return " ".join(_CONTROL.sub(" ", text).split())


def _shortened(text: str) -> str:
    return text if len(text) <= PDF_CELL_CHARACTERS_MAX else f"{text[: PDF_CELL_CHARACTERS_MAX - 1]}…"


def _pdf(sheet: Sheet) -> bytes:
    if advice := extras.lacking("pdf"):
        raise RefusedError("{advice}", status=501, advice=advice)
    from fpdf.enums import TableCellFillMode  # slow to import, and an optional dependency
    from fpdf.fonts import FontFace

    from kibubu_admin.reports.customer_statement.pdf import PdfDocument
    from kibubu_admin.reports.statement_pdf import FONT

    pdf = PdfDocument(sheet.heading)
    pdf.set_creator("Kibubu")
    pdf.set_title(sheet.heading)
    pdf.add_page(orientation="L" if len(sheet.titles) > 6 else "P")
    pdf.set_font(FONT, "B", 14)
    pdf.multi_cell(0, 9, text=pdf.legible(sheet.heading), new_x="LMARGIN", new_y="NEXT")
    pdf.set_font(FONT, size=8)
    sides = ["LEFT" if isinstance(cell, str) else "RIGHT" for cell in (sheet.rows or [sheet.titles])[0]]
    with pdf.table(
        text_align=tuple(sides), line_height=5, borders_layout="NONE",
        headings_style=FontFace(emphasis="BOLD", fill_color=(225, 230, 238)), cell_fill_color=(245, 247, 250),
        cell_fill_mode=TableCellFillMode.ROWS,
    ) as table:  # fmt: skip
        for row in (sheet.titles, *sheet.rows):
            table.row([_shortened(pdf.legible(_for_people(cell))) for cell in row])
    return bytes(pdf.output())
