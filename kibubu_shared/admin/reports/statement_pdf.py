"""Writes an operator's statement as a PDF. Its libraries are slow to import, so import it only when needed."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import matplotlib
from fpdf import FPDF
from fpdf.enums import TableCellFillMode
from fpdf.fonts import FontFace

from kibubu_client.currencies import Currency
from kibubu_client.operator import current_operator
from kibubu_shared.admin.atomic_file import atomic_path
from kibubu_shared.admin.reports.books import BookLine
from kibubu_shared.admin.reports.statement_files import PDF_LINES_MAX, TooLongError

FONT = "DejaVu"
_FONTS = Path(matplotlib.get_data_path()) / "fonts" / "ttf"  # These fonts cover all of the menu's languages.
_PDF_TITLES = ("Date and time", "Receipt", "Kind", "Other party", "Note", "In or out", "Balance")
_PDF_WIDTHS = (29, 22, 23, 42, 26, 23, 25)


@dataclass(frozen=True, slots=True)
class Heading:
    name: str
    account: str
    currency: Currency
    period: str
    opening_minor: int
    closing_minor: int


class _Page(FPDF):
    def footer(self) -> None:
        self.set_y(-12)
        self.set_font(FONT, size=7)
        self.cell(0, 6, f"{self.page_no()} / {{nb}}", align="C")


def add_fonts(pdf: FPDF) -> None:
    pdf.add_font(FONT, fname=_FONTS / "DejaVuSans.ttf")
    pdf.add_font(FONT, style="B", fname=_FONTS / "DejaVuSans-Bold.ttf")


def write_pdf(path: Path, heading: Heading, lines: Sequence[BookLine]) -> None:
    if len(lines) > PDF_LINES_MAX:
        raise TooLongError(f"a PDF has at most {PDF_LINES_MAX:,} lines; choose a shorter span, or --csv")
    text_of = heading.currency.plain
    pdf = _Page(format="A4")
    pdf.set_creator(current_operator().brand)
    pdf.set_title(f"Statement of {heading.name}")
    add_fonts(pdf)
    pdf.add_page()
    pdf.set_font(FONT, "B", 15)
    pdf.cell(0, 9, heading.name, new_x="LMARGIN", new_y="NEXT")
    pdf.set_font(FONT, size=9)
    for text in (
        f"Account {heading.account}, {heading.currency.letters}, {heading.period}",
        f"Opening balance {text_of(heading.opening_minor)}, closing balance {text_of(heading.closing_minor)}",
    ):
        pdf.cell(0, 5, text, new_x="LMARGIN", new_y="NEXT")
    pdf.ln(3)
    pdf.set_font(FONT, size=7)
    with pdf.table(
        col_widths=_PDF_WIDTHS, text_align=("LEFT",) * 5 + ("RIGHT",) * 2, line_height=4.4,
        headings_style=FontFace(emphasis="BOLD", fill_color=(225, 230, 238)),
        cell_fill_color=(245, 247, 250), cell_fill_mode=TableCellFillMode.ROWS,
    ) as table:  # fmt: skip
        table.row(_PDF_TITLES)
        for line in lines:
            cells = (f"{line.time:%d/%m/%Y %H:%M:%S}", line.receipt, line.kind, line.other_party, line.note)
            table.row((*cells, text_of(line.amount_minor), text_of(line.balance_minor)))
    with atomic_path(path) as partial:
        pdf.output(str(partial))
