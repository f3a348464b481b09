"""What the reader asks back, and where it stops."""

from __future__ import annotations

import io
import subprocess
import sys
import zipfile
from datetime import date
from pathlib import Path

import openpyxl
import pytest

from kibubu_shared.tables import limits, values
from kibubu_shared.tables.header import Column
from kibubu_shared.tables.problems import TableError
from kibubu_shared.tables.table import ReadOptions, read_table
from kibubu_shared.tables.workbooks import is_bomb
from tests.kibubu_shared.tables.savings import workbook

FEE = Column("fee", is_needed=True)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "table"


def cells(path: Path, content: bytes, **said: str) -> list[str]:
    path.write_bytes(content)
    table = read_table(path, [FEE], ReadOptions(**said))
    return [table.text(line, FEE) for line in table.lines]


@pytest.mark.parametrize(("text", "encoding"), [("Noël", "mac-roman"), ("Hélène", "cp850"), ("зарплата", "cp1251")])
def test_an_encoding_is_not_guessed(path: Path, text: str, encoding: str) -> None:
    content = f"fee\n{text}".encode(encoding)
    with pytest.raises(TableError, match=r"line 2: .*--encoding"):
        cells(path, content)
    assert cells(path, content, encoding=encoding) == [text]


def test_a_sheet_is_not_guessed(path: Path) -> None:
    content = workbook(May=[["fee"], [5]], June=[["fee"], [6]])
    with pytest.raises(TableError, match="several sheets match: 'May', 'June'"):
        cells(path, content)
    assert cells(path, content, sheet="june") == ["6"]
    with pytest.raises(TableError, match=r"no visible sheet 'July'; the visible sheets are .*'May', 'June'"):
        cells(path, content, sheet="July")


def test_a_decimal_mark_is_not_guessed(path: Path) -> None:
    path.write_text("fee\n1.234")
    table = read_table(path, [FEE])
    assert table.amount_minor(table.lines[0], FEE, "UGX") is None
    assert str(table.error()) == (
        "line 2, fee: '1.234' may be 1234 or about 1.23: write one of these, or pass --decimal-mark comma "
        "if the first is meant"
    )
    assert read_table(path, [FEE], ReadOptions(decimal_mark=",")).amount_minor(table.lines[0], FEE, "UGX") == 1_234


def test_a_day_is_not_guessed() -> None:
    texts = ("2026-04-13", "13/04/2026", "4/13/2026", "13.4.2026 00:00", "13-Apr-2026", "April 13, 2026")
    assert set(map(values.day, texts)) == {date(2026, 4, 13)}
    with pytest.raises(ValueError, match="'03/04/2026' may be 2026-03-04 or 2026-04-03"):
        values.day("03/04/2026")
    with pytest.raises(ValueError, match="such as 2027-01-31"):
        values.day("13/04/26")


def test_the_cells_of_a_workbook_keep_their_meaning(path: Path) -> None:
    book = openpyxl.Workbook()
    for value in ("fee", 0.01, 5, 1.1 * 3, 1.234, date(2026, 4, 3)):
        book.active.append([value])
    book.active["A2"].number_format, book.active["A3"].number_format = "0%", "[$USD] 0"
    book.save(path)
    assert cells(path, path.read_bytes()) == ["1%", "USD 5", "3.3", "1.2340", "2026-04-03"]
    with pytest.raises(TableError, match="'A2': a formula without its value"):
        cells(path, workbook(a=[["fee"], ["=1+1"]]))
    with pytest.raises(TableError, match=r"is not a readable \.xlsx file"):
        cells(path, path.read_bytes()[:-30])


@pytest.mark.parametrize(
    ("name", "needed"),
    [("FILLED_LINES_MAX", 3), ("LINES_MAX", 4), ("COLUMNS_MAX", 2), ("CELLS_MAX", 5), ("HEADER_LINE_MAX", 2),
     ("LINE_CHARACTERS_MAX", 8)],
)  # fmt: skip
def test_each_limit_and_one_above(path: Path, monkeypatch: pytest.MonkeyPatch, name: str, needed: int) -> None:
    content = b"May\nfee,why\n\n5,x"
    monkeypatch.setattr(limits, name, needed)
    assert cells(path, content) == ["5"]
    monkeypatch.setattr(limits, name, needed - 1)
    with pytest.raises(TableError, match=r"at most|has no column"):
        cells(path, content)


@pytest.mark.parametrize(
    "name", ["SHEETS_MAX", "LINES_MAX", "COLUMNS_MAX", "FILLED_LINES_MAX", "UNPACKED_BYTES_MAX", "STYLES_BYTES_MAX"]
)
def test_each_limit_of_a_workbook_and_one_above(path: Path, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    path.write_bytes(content := workbook(a=[["fee", "why"], [5]]))
    with zipfile.ZipFile(path) as archive:
        sizes = {one.filename: one.file_size for one in archive.infolist()}
    needed = {"UNPACKED_BYTES_MAX": sum(sizes.values()), "STYLES_BYTES_MAX": sizes["xl/styles.xml"]}.get(name, 2)
    monkeypatch.setattr(limits, name, needed)
    assert cells(path, content) == ["5"]
    monkeypatch.setattr(limits, name, needed - 1)
    with pytest.raises(TableError, match=r"at most|too much"):
        cells(path, content)


def test_a_bomb_is_not_unpacked(path: Path) -> None:
    assert [is_bomb(10**6, limits.PACKING_RATIO_MAX * 10**6 + more) for more in (0, 1)] == [False, True]
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("xl/sharedStrings.xml", bytes(limits.PACKING_FREE_BYTES + 1))
    with pytest.raises(TableError, match="unpacks to too much"):
        read_table(path, [FEE])


def test_the_command_starts_without_the_libraries() -> None:
    asked = "import sys, cluster.cli; print({'openpyxl', 'tomli_w', 'defusedxml', 'phonenumbers'} & set(sys.modules))"
    assert subprocess.check_output([sys.executable, "-c", asked], text=True) == "set()\n"


def test_the_file_of_faulty_lines_changes_no_identifier(tmp_path):
    phone, meter = Column("phone", is_needed=True), Column("meter")
    (tmp_path / "a.csv").write_text("phone,meter\n254712000001,14235678901\n")
    table, written = read_table(tmp_path / "a.csv", [phone, meter]), io.StringIO()
    table.refuse(table.lines[0], phone, "unknown")
    table.write_errors(written, {})
    assert written.getvalue().splitlines()[1] == "phone: unknown,254 712 000001,14235678901"


@pytest.mark.parametrize(
    "content",
    [b"name,fee\n\x81\x8d\x8f,1\n", b"name;fee\na;1.234\n", workbook(a=[["name", "fee"]], b=[["name", "fee"]])],
    ids=["encoding", "decimal mark", "sheet"],
)
def test_only_a_command_line_is_told_about_flags(tmp_path, content):
    name, fee = Column("name", is_needed=True), Column("fee")
    (tmp_path / "a").write_bytes(content)

    def read(options):
        table = read_table(tmp_path / "a", [name, fee], options)
        table.amount_minor(table.lines[0], fee, "KES")
        table.check()

    for names_flags in (True, False):
        with pytest.raises(TableError) as raised:
            read(ReadOptions(names_flags=names_flags))
        assert (" --" in str(raised.value)) == names_flags
