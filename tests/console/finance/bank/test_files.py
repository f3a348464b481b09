"""Tests the recognition of bank files, and ZIP archives of statements."""

import io
import zipfile

import pytest

from console.finance.bank import files
from console.finance.bank.files import read_statements
from kibubu_shared.tables import limits
from kibubu_shared.tables.problems import TableError
from tests.console.finance.bank import test_camt, test_mt940, test_table
from tests.kibubu_shared.tables.savings import workbook


def archive(members, method=zipfile.ZIP_DEFLATED):
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w", method) as opened:
        for name, content in members.items():
            opened.writestr(name, content)
    return file.getvalue()


@pytest.mark.parametrize("form", ["clean", "a web page", "Excel 2003 XML", "Excel 97"])
def test_a_table_is_left_to_the_table_reader(form):
    content = test_table.SAME[form]
    assert read_statements(content if isinstance(content, bytes) else content.encode()) is None
    assert read_statements(workbook(data=[["Date"]])) is None


def test_an_archive_gives_the_statements_of_all_its_files():
    clutter = {"a/": "", "__MACOSX/a/._1.xml": "x", "a/.DS_Store": "x", "a/copy.PDF": "%PDF"}
    content = archive({"a/2.sta": test_mt940.CLEAN, "a/1.xml": test_camt.CLEAN, **clutter})
    assert read_statements(content) == [test_camt.RIGHT, test_mt940.RIGHT]


def test_pages_in_separate_files_are_joined():
    first, second = test_mt940.SAME["two pages"].split("-\n", 1)
    assert read_statements(archive({"10.sta": second, "9.sta": first})) == [test_mt940.RIGHT]


GOOD = archive({"1.xml": test_camt.CLEAN})
FLAGS_AT = GOOD.index(b"PK\x01\x02") + 8
WRONG = {
    "'2.xml': Stmt 'S1': the statement's lines": archive({"2.xml": test_camt.CLEAN.replace("250.50", "1")}),
    "'a.csv': is neither camt.053 nor MT940": archive({"1.xml": test_camt.CLEAN, "a.csv": test_table.CLEAN}),
    "'inner.zip': is neither": archive({"inner.zip": GOOD}),
    "has no statement": archive({"a.pdf": "%PDF"}),
    "unpacks to too much": archive({"1.xml": test_camt.CLEAN + " " * (2 << 20)}),
    "unusual compression": archive({"1.xml": test_camt.CLEAN}, zipfile.ZIP_BZIP2),
    "has a password": GOOD[:FLAGS_AT] + b"\1" + GOOD[FLAGS_AT + 1 :],
    "is damaged": GOOD[:-30],
    "damaged: download it again": GOOD[:60] + bytes(20) + GOOD[80:],
    "this is a PDF": b"%PDF-1.7",
}


@pytest.mark.parametrize("cause", WRONG)
def test_a_refusal_names_its_cause(cause):
    with pytest.raises(TableError, match=cause):
        read_statements(WRONG[cause])


def test_the_limits_apply_to_the_whole_archive(monkeypatch):
    two = archive({"1.sta": test_mt940.CLEAN, "2.sta": test_mt940.CLEAN * 2})
    for module, name, most in (
        (files, "STATEMENTS_MAX", 3),
        (limits, "UNPACKED_BYTES_MAX", 3 * len(test_mt940.CLEAN.encode())),
    ):
        monkeypatch.setattr(module, name, most)
        assert len(read_statements(two)) == 3
        monkeypatch.setattr(module, name, most - 1)
        with pytest.raises(TableError, match=r"at most 2 statements|too much"):
            read_statements(two)
        monkeypatch.undo()
