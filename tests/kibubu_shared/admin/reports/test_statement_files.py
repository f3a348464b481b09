"""Statements as files, read back: by csv, and by a PDF reader that is not the writer."""

from __future__ import annotations

import csv
import os
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
from pypdf import PdfReader

from kibubu_client.currencies import CURRENCIES
from kibubu_shared.admin.reports.books import PDF_LINES_MAX, BookLine, TooLongError, write_csv
from kibubu_shared.admin.reports.statement_pdf import Heading, write_pdf

KES = CURRENCIES["KES"]
HEADING = Heading("Ọláyínká Ngũgĩ", "254712000001", KES, "from 01/11/2026 to 24/11/2026", 1_000_000, -123_456)


def lines(count: int) -> list[BookLine]:
    time = datetime(2026, 11, 24, 17, 3, 5, tzinfo=UTC)
    return [
        BookLine(number, 0, time, f"{number:032x}", -number * 101, 1_000_000 - number, 7, "Mama Mboga", 2, "posted")
        for number in range(1, count + 1)
    ]


def test_a_csv_has_plain_decimals_and_no_formulas(tmp_path: Path) -> None:
    path = tmp_path / "statement.csv"
    odd = BookLine(9, 1, lines(1)[0].time, "ff", 123_456_789, -5, 8, '=HYPERLINK("x")', 2, 'a, "b"\nc')
    assert write_csv(path, iter([*lines(2), odd]), KES) == 3
    with path.open(encoding="utf-8", newline="") as file:
        rows = list(csv.DictReader(file))
    assert rows[0]["time"] == "2026-11-24 17:03:05"
    assert [row["amount"] for row in rows] == ["-1.01", "-2.02", "1234567.89"]
    assert rows[2]["balance"] == "-0.05"
    assert rows[2]["other_name"] == '\'=HYPERLINK("x")'
    assert rows[2]["note"] == 'a, "b"\nc'
    assert write_csv(path, iter([]), KES) == 0


@pytest.mark.parametrize("error", [RuntimeError, KeyboardInterrupt])
def test_what_breaks_off_leaves_the_file_of_before(tmp_path: Path, error: type[BaseException]) -> None:
    path, link = tmp_path / "november.csv", tmp_path / "newest.csv"
    path.write_text("last month's")
    path.chmod(0o640)
    link.symlink_to(path)

    def broken() -> Iterator[BookLine]:
        yield from lines(500)
        raise error

    for name in (path, link, tmp_path / "new.csv"):
        with pytest.raises(error):
            write_csv(name, broken(), KES)
    assert path.read_text() == "last month's"
    assert {one.name for one in tmp_path.iterdir()} == {"november.csv", "newest.csv"}
    assert write_csv(link, iter(lines(2)), KES) == 2
    assert len(path.read_text().splitlines()) == 3
    assert path.stat().st_mode & 0o777 == 0o640


def test_a_pipe_is_written_to_as_it_is() -> None:
    reading, writing = os.pipe()
    assert write_csv(Path(f"/dev/fd/{writing}"), iter(lines(2)), KES) == 2
    os.close(writing)
    with os.fdopen(reading) as file:
        assert len(file.readlines()) == 3


def test_a_pdf_says_all_of_it_on_as_many_pages_as_it_needs(tmp_path: Path) -> None:
    path = tmp_path / "statement.pdf"
    write_pdf(path, HEADING, lines(150))
    reader = PdfReader(path)
    text = "\n".join(page.extract_text() for page in reader.pages)
    assert reader.metadata is not None
    assert reader.metadata.title == "Statement of Ọláyínká Ngũgĩ"
    assert len(reader.pages) > 2
    assert "Ọláyínká Ngũgĩ" in text
    assert "Opening balance 10,000.00, closing balance -1,234.56" in text
    assert text.count("In or out") == len(reader.pages)  # the titles stand on every page
    for number in (1, 75, 150):
        whole, cents = divmod(number * 101, 100)
        assert f"-{whole}.{cents:02}" in text
    assert f"1 / {len(reader.pages)}" in text


def test_an_empty_pdf_and_one_that_would_be_too_long(tmp_path: Path) -> None:
    write_pdf(tmp_path / "empty.pdf", HEADING, [])
    assert len(PdfReader(tmp_path / "empty.pdf").pages) == 1
    with pytest.raises(TooLongError, match="--csv"):
        write_pdf(tmp_path / "long.pdf", HEADING, lines(PDF_LINES_MAX + 1))
    assert not (tmp_path / "long.pdf").exists()


def test_a_pdf_may_have_exactly_the_most_lines(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kibubu_shared.admin.reports.statement_pdf.PDF_LINES_MAX", 3)  # thousands are slow to lay out
    write_pdf(tmp_path / "full.pdf", HEADING, lines(3))
    with pytest.raises(TooLongError):
        write_pdf(tmp_path / "long.pdf", HEADING, lines(4))
