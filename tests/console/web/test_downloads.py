"""What people typed stays text."""

import csv
import io
import itertools

import openpyxl
import pypdf
import pytest

from console.errors import RefusedError
from console.limits import PDF_ROWS_MAX, SHEET_ROWS_MAX
from console.web import downloads
from console.web.downloads import Amount, Sheet, download
from kibubu_client.currencies import CURRENCIES

FIGURES = [1_234, Amount(-123_450, CURRENCIES["KES"]), Amount(5_000, CURRENCIES["UGX"])]


def rows_in(sheet, separator=","):
    return list(csv.reader(io.StringIO(download(sheet, "csv").body.decode("utf-8-sig")), delimiter=separator))


def test_figures_are_plain_for_programs():
    sheet = Sheet('a "b"\né', "", ["Número", "b", "c"], [FIGURES])
    assert rows_in(sheet) == [["Número", "b", "c"], ["1234", "-1234.50", "5000"]]
    response = download(sheet, "anything")
    assert response.body.startswith(b"\xef\xbb\xbf")
    assert response.headers["content-disposition"] == 'attachment; filename="a__b___.csv"'


@pytest.mark.parametrize("separator", ",;")
@pytest.mark.parametrize("typed", ["=1+1", "+1", "-1+1", "@SUM(A1)", "\t=1", "\r\n=1", "\0=1", "a;=1+1", 'a",=1'])
def test_no_cell_is_a_formula(typed, separator):
    _, row = rows_in(Sheet("a", "", ["a", "b"], [[typed, typed]]), separator)
    assert not any(cell.lstrip("\0\t").startswith(("=", "+", "-", "@")) for cell in row)


def test_a_pdf_shows_what_was_typed_however_long_it_is():
    typed = ["**Ng'ang'a**", "{nb} <b>", "Adébáyò\0\nx", "李明", "@" * 500]
    sheet = Sheet("a", "Till 123456", list("abcdefgh"), [[*typed, *FIGURES]])
    pages = pypdf.PdfReader(io.BytesIO(download(sheet, "pdf").body)).pages
    text = " ".join(page.extract_text() for page in pages)
    for shown in ("Till 123456", *typed[:2], "Adébáyò x", "LiMing", "@…", "1,234 ", "-1,234.50", "5,000"):
        assert shown in text


@pytest.mark.parametrize(("ending", "most"), [("csv", SHEET_ROWS_MAX), ("xlsx", SHEET_ROWS_MAX), ("pdf", PDF_ROWS_MAX)])
def test_the_most_rows_and_one_more(ending, most, monkeypatch):
    monkeypatch.setattr(downloads, f"_{ending}", lambda sheet, rows: b"%d" % len(rows))
    assert download(Sheet("a", "", ["a"], [[1]] * most), ending).body == b"%d" % most
    with pytest.raises(RefusedError, match="is limited to"):
        download(Sheet("a", "", ["a"], [[1]] * (most + 1)), ending)
    with pytest.raises(RefusedError, match="is limited to"):
        download(Sheet("a", "", ["a"], itertools.repeat([1])), ending)


IDENTIFIERS = ["14235678901", "254712000001", "+254712000001", "000123", "1" * 24, "1E5", "INV  7", "12/3"]


def cells_in_workbook(row):
    body = download(Sheet("a", "", ["a"] * len(row), iter([row])), "xlsx").body
    return list(openpyxl.load_workbook(io.BytesIO(body)).active.iter_rows())[1]


def test_identifiers_are_exported_unchanged():
    assert rows_in(Sheet("a", "", ["a"], [IDENTIFIERS]))[1] == IDENTIFIERS


def test_text_in_a_workbook_is_unchanged_and_never_a_formula():
    typed = [*IDENTIFIERS, "=1+1", "-1", "@SUM(A1)", "#N/A", "a;=1", "<b>&"]
    cells = cells_in_workbook([*typed, "a\0b"])
    assert [cell.value for cell in cells] == [*typed, "a b"]
    assert {(cell.data_type, cell.number_format) for cell in cells} == {("s", "@")}


def test_figures_in_a_workbook_are_numbers_unless_a_spreadsheet_would_round_them():
    cells = cells_in_workbook([*FIGURES, Amount(10**17 + 1, CURRENCIES["KES"])])
    assert [(cell.value, cell.number_format) for cell in cells] == [
        (1234, "0"), (-1234.5, "#,##0.00"), (5000, "#,##0"), ("1000000000000000.01", "@"),
    ]  # fmt: skip
