"""Writes an operator's or a customer's statement as a PDF. Its libraries are slow, so import it only when needed."""

from __future__ import annotations

import unicodedata
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any

import matplotlib
from anyascii import anyascii
from fpdf import FPDF
from fpdf.enums import TableCellFillMode
from fpdf.fonts import FontFace, TTFFont

from kibubu_client.currencies import Currency
from kibubu_client.operator import current_operator
from kibubu_shared.admin.atomic_file import atomic_path
from kibubu_shared.admin.reports import customer_statement
from kibubu_shared.admin.reports.books import PDF_LINES_MAX, BookLine, TooLongError
from kibubu_shared.admin.reports.customer_statement import CustomerStatement

FONT = "DejaVu"
_FONTS = Path(matplotlib.get_data_path()) / "fonts" / "ttf"  # These fonts cover all of the menu's languages.
_TITLE_STYLE = FontFace(emphasis="BOLD", fill_color=(225, 230, 238))
_STRIPE = (245, 247, 250)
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


def _check_length(lines: Sequence[object]) -> None:
    if len(lines) > PDF_LINES_MAX:
        raise TooLongError(f"a PDF has at most {PDF_LINES_MAX:,} lines; choose a shorter span, or --csv")


def write_pdf(path: Path, heading: Heading, lines: Sequence[BookLine]) -> None:
    _check_length(lines)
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
        headings_style=_TITLE_STYLE, cell_fill_color=_STRIPE, cell_fill_mode=TableCellFillMode.ROWS,
    ) as table:  # fmt: skip
        table.row(_PDF_TITLES)
        for line in lines:
            cells = (f"{line.time:%d/%m/%Y %H:%M:%S}", line.receipt, line.kind, line.other_party, line.note)
            table.row((*cells, text_of(line.amount_minor), text_of(line.balance_minor)))
    with atomic_path(path) as partial:
        pdf.output(str(partial))


_PAGE_COUNT = "{\u00a0nb}"  # fpdf replaces this everywhere, so it contains a character that is removed from names.
_TIME_MM, _AMOUNT_MM_MIN, _PADDING_MM = 17.0, 14.0, 1.0
_SYLLABLE_LETTERS_MAX = 6
_NEED_SHAPING = frozenset({"AL", "R", "NSM"})  # Unicode's classes for right-to-left text and marks.


class PdfDocument(FPDF):
    def __init__(self, footnote: str, _: customer_statement.Translate = str) -> None:
        super().__init__(format="A4")
        self._footnote, self._page_text = footnote, _("Page {page} of {pages}")
        add_fonts(self)
        self.alias_nb_pages(_PAGE_COUNT)
        self._alphabets = [font.cmap for font in self.fonts.values() if isinstance(font, TTFFont)]

    def footer(self) -> None:
        self.set_y(-12)
        self.set_font(FONT, size=7)
        self.cell(self.epw - 22, 6, self.legible(self._footnote))
        self.cell(22, 6, self._page_text.format(page=self.page_no(), pages=_PAGE_COUNT))

    def multi_cell(self, *args: Any, **options: Any) -> Any:
        """Draw a table cell. Text shaping is slow, so it is enabled only for the cells that need it."""
        if any(unicodedata.bidirectional(letter) in _NEED_SHAPING for letter in options.get("text", "")):
            self.set_text_shaping(features={"liga": False}, direction="ltr")
        drawn = super().multi_cell(*args, **options)
        self.set_text_shaping(False)
        return drawn

    def legible(self, text: str) -> str:
        """Transliterate the characters that the font lacks, such as Ethiopic or Chinese, into Latin letters."""
        return "".join(letter if self._has(letter) else _spelled(letter) for letter in text)

    def _has(self, letter: str) -> bool:
        return letter.isascii() or all(ord(letter) in alphabet for alphabet in self._alphabets)


def _spelled(letter: str) -> str:
    """Transliterate one character, or return "?" if the result is longer than a syllable.

    Emoji transliterate to long names, which could make a row taller than a page.
    """
    latin = anyascii(letter)
    return latin if len(latin) <= _SYLLABLE_LETTERS_MAX else "?"


def write_customer_pdf(
    path: Path, statement: CustomerStatement, period: str, _: customer_statement.Translate = str
) -> None:
    """Write the statement as a PDF. Raises TooLongError if it has more than PDF_LINES_MAX lines."""
    lines = list(islice(statement.lines, PDF_LINES_MAX + 1))
    _check_length(lines)
    title, owner, facts = customer_statement.heading(statement, period, _)
    titles, rows = customer_statement.table(lines, statement.currency, _)
    pdf = PdfDocument(facts, _)
    pdf.set_creator(current_operator().brand)
    pdf.set_title(f"{title}: {owner}")
    pdf.add_page()
    for text, style, size in ((title, "", 10), (owner, "B", 15), (facts, "", 9)):
        pdf.set_font(FONT, style, size)
        pdf.multi_cell(0, size * 0.55, text=pdf.legible(text), align="L", new_x="LMARGIN", new_y="NEXT")
    _draw_summary(pdf, {_(name): amount for name, amount in customer_statement.summary(statement).items()})
    if note := customer_statement.tax_note(statement, _):
        pdf.multi_cell(0, 6, text=pdf.legible(note), align="L", new_x="LMARGIN", new_y="NEXT")
    if rows:
        _draw_payments(pdf, [*map(_, titles)], rows)
    else:
        pdf.cell(text=_(customer_statement.NO_PAYMENTS))
    with atomic_path(path) as partial:
        pdf.output(str(partial))


def _draw_summary(pdf: PdfDocument, sums: dict[str, str]) -> None:
    pdf.ln(3)
    pdf.set_font(FONT, size=8)
    with pdf.table(text_align="RIGHT", line_height=6, headings_style=_TITLE_STYLE, borders_layout="NONE") as table:
        table.row(list(sums))
        table.row(list(sums.values()))
    pdf.ln(4)


def _draw_payments(pdf: PdfDocument, titles: list[str], rows: list[list[str]]) -> None:
    sides = ["LEFT" if at < len(customer_statement.TEXT_TITLES) else "RIGHT" for at in range(len(titles))]
    widths_mm = _column_widths_mm(pdf, titles, rows)
    pdf.set_font(FONT, size=7)
    with pdf.table(
        col_widths=widths_mm, text_align=sides,
        v_align="TOP", line_height=3.4, padding=_PADDING_MM, borders_layout="NONE", headings_style=_TITLE_STYLE,
        cell_fill_color=_STRIPE, cell_fill_mode=TableCellFillMode.EVEN_ROWS,
    ) as table:  # fmt: skip
        for row in (titles, *rows):
            table.row([pdf.legible(cell) for cell in row])


def _column_widths_mm(pdf: PdfDocument, titles: list[str], rows: list[list[str]]) -> list[float]:
    """Return column widths that never wrap receipts or amounts. The kind and name columns share the remaining space."""
    pdf.set_font(FONT, "B", 7)
    _, receipts, _, _, *amounts = zip(titles, *rows, strict=True)
    receipt_mm, *amounts_mm = (
        max(_AMOUNT_MM_MIN, max(map(pdf.get_string_width, set(column))) + 3 * _PADDING_MM)
        for column in (receipts, *amounts)
    )
    text_mm = max((pdf.epw - _TIME_MM - receipt_mm - sum(amounts_mm)) / 2, _TIME_MM)
    return [_TIME_MM, receipt_mm, text_mm, text_mm, *amounts_mm]
