"""A bulk file's mistakes, each with its line and field."""

from __future__ import annotations

from pathlib import Path

import pytest
from kibubu.bulk.v1 import bulk_pb2

from kibubu_shared.admin.tables import salaries
from kibubu_shared.admin.tables.salaries import REFERENCE_CHARACTERS_MAX, ROWS_MAX, read_salaries
from kibubu_shared.tables.limits import FILE_BYTES_MAX, FILLED_LINES_MAX, PROBLEMS_MAX
from kibubu_shared.tables.problems import TableError
from node.service import limits
from tests.kibubu_shared.tables.savings import SAVINGS, saved

HEAD = "phone,amount,reference\n"
KES = "KES"


def read_rows(path: Path, currency: str, *, allow_duplicates: bool = False) -> list[bulk_pb2.Row]:
    found = read_salaries(path, currency, allow_duplicates=allow_duplicates)
    found.table.check()
    return [row for _, row in found.good()]


def written(folder: Path, text: str) -> Path:
    path = folder / "batch.csv"
    path.write_bytes(text.encode())
    return path


def test_what_a_file_may_look_like(tmp_path: Path) -> None:
    text = '\ufeffphone,amount,reference\r\n+254712000001,500,MAY 1\r\n"254712000002",49.50,\r\n\r\n'
    rows = read_rows(written(tmp_path, text), KES, allow_duplicates=False)
    assert [(row.row, row.payee, row.amount_minor, row.reference) for row in rows] == [
        (1, "254712000001", 50_000, "MAY 1"), (2, "254712000002", 4_950, ""),
    ]  # fmt: skip
    turned = read_rows(written(tmp_path, "amount,phone\n5,0712000001\n"), KES, allow_duplicates=False)
    assert (turned[0].payee, turned[0].amount_minor) == ("254712000001", 500)


def test_shillings_without_cents(tmp_path: Path) -> None:
    (row,) = read_rows(written(tmp_path, HEAD + "256772000001,5000,\n"), "UGX", allow_duplicates=False)
    assert row.amount_minor == 5_000
    with pytest.raises(TableError, match="write UGX without decimals"):
        read_rows(written(tmp_path, HEAD + "256772000001,49.50,\n"), "UGX", allow_duplicates=False)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("", "line 1: has no column phone"),
        ("phone,sum\n", "line 1: has no column amount"),
        ("phone,salary,net pay\n", "'salary' and 'net pay' may both be the amount"),
        ("phone,amount (USD)\n0712000001,5", "must be in KES, and the column's title is 'amount (USD)'"),
        ("phone,amount,currency\n0712000001,5,ugx", "line 2, currency: must be the batch's, KES"),
        ("0712000002,5,\n" + HEAD + "0712000001,5,", "line 1: looks like a row, but is above the header"),
        (HEAD + "0712000001,5,\n+254 712 000 001,6,", "line 3, phone: is on line 2 already"),
        (HEAD + "2.54712E+11,5,", "is '2.54712E+11': a spreadsheet has rounded"),
        (HEAD + "0712000001,5,\n0712000002,6,Total", "line 3: the total of KES 6.00 is not the sum"),
        (HEAD + "0712000001,5,\n0712000002,6,\n0712000003,11,Eunice Sum", "line 4, amount: is the sum of the lines"),
        (HEAD + "0712000001,USD 5,", "'USD 5' is not a valid amount"),
        (HEAD + "0712000001,2,000.50", "2,000.50 may be one amount or two cells"),
        (HEAD + "0712000001,5.000,\n0712000002,49.50,", "line 2, amount: '5.000' may be 5000 or about 5.00"),
        (HEAD + "0712000001,5,\nTotal,6,", "line 3: the total of KES 6.00 is not the sum of the lines above it, KES 5"),
        (HEAD, "the file has no rows"),
        (HEAD + "254712000001,500,\n25471200000x,500,\n", "line 3, phone: must be a phone number, is '25471200000x'"),
        (HEAD + "254712000001,5 00,\n", "line 2, amount: '5 00' is not a valid amount"),
        ("phone;amount\n254712000001;5,000\n", "line 2, amount: '5,000' may be 5000 or about 5.00"),
        (HEAD + "254712000001,-5,\n", "line 2, amount: '-5' is not a valid amount"),
        (HEAD + "254712000001,0,\n", "line 2, amount: the amount must be more than zero"),
        (HEAD + "254712000001,1.005,\n", "line 2, amount"),
        (HEAD + "254712000001,5," + "é" * 141 + "\n", "line 2, reference: at most 140 characters"),
        (HEAD + "254712000001\n", "line 2, amount"),
        (HEAD + "254712000001,5,a,b\n", "line 2, phone: the line has more fields than the header"),
        (HEAD + "254712000001,5,\n254712000001,6,\n", "line 3, phone: is on line 2 already"),
        (HEAD + '254712000001,"5\n', "line 2: is not valid CSV"),
    ],
)
def test_a_mistake_names_its_line_and_field(tmp_path: Path, text: str, said: str) -> None:
    with pytest.raises(TableError) as caught:
        read_rows(written(tmp_path, text), KES, allow_duplicates=False)
    assert said in str(caught.value)


def test_many_mistakes_are_told_at_once_and_not_without_end(tmp_path: Path) -> None:
    with pytest.raises(TableError) as caught:
        read_rows(written(tmp_path, HEAD + "x,y,\n" * 100), KES, allow_duplicates=True)
    told = str(caught.value).splitlines()
    assert len(told) == 20
    assert told[:3] == [
        "line 2, phone: must be a phone number, is 'x': a phone number has 6 to 15 digits",
        "line 2, amount: 'y' is not a valid amount: write KES with at most 2 decimals, such as 500 or 49.50",
        "line 3, phone: must be a phone number, is 'x': a phone number has 6 to 15 digits",
    ]


def test_the_maximum_and_one_more(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert limits.BULK_BATCH_ROWS_MAX == ROWS_MAX < FILLED_LINES_MAX
    monkeypatch.setattr(salaries, "ROWS_MAX", 10_001)
    line = "254712000001,5,\n"
    assert len(read_rows(written(tmp_path, HEAD + line * 10_001), KES, allow_duplicates=True)) == 10_001
    with pytest.raises(TableError, match="line 10003: a batch has at most"):
        read_rows(written(tmp_path, HEAD + line * 10_002), KES, allow_duplicates=True)


def test_what_is_no_text(tmp_path: Path) -> None:
    path = tmp_path / "batch.csv"
    path.write_bytes(b"phone,amount\n\xff\xfe,5\n")
    with pytest.raises(TableError, match="UTF-8"):
        read_rows(path, KES, allow_duplicates=False)


def test_the_largest_file_and_one_byte_more(tmp_path: Path) -> None:
    text = (HEAD + "254712000001,5,").ljust(FILE_BYTES_MAX, "\n")
    assert len(read_rows(written(tmp_path, text), KES, allow_duplicates=False)) == 1
    with pytest.raises(TableError, match=f"at most {FILE_BYTES_MAX:,} bytes"):
        read_rows(written(tmp_path, text + "\n"), KES, allow_duplicates=False)


def test_the_longest_reference_and_one_character_more(tmp_path: Path) -> None:
    reference = "é" + "x" * (REFERENCE_CHARACTERS_MAX - 1)
    text = f"{HEAD}254712000001,5,{reference}"
    assert read_rows(written(tmp_path, text), KES, allow_duplicates=False)[0].reference == reference
    with pytest.raises(TableError, match="line 2, reference: at most"):
        read_rows(written(tmp_path, text + "x"), KES, allow_duplicates=False)


@pytest.mark.parametrize("count", [PROBLEMS_MAX, PROBLEMS_MAX + 1])
def test_the_most_problems_and_one_more(tmp_path: Path, count: int) -> None:
    with pytest.raises(TableError) as caught:
        read_rows(written(tmp_path, HEAD + "x,5,\n" * count), KES, allow_duplicates=True)
    assert len(str(caught.value).splitlines()) == PROBLEMS_MAX


@pytest.mark.parametrize("way", SAVINGS)
def test_every_way_of_saving_gives_the_same_rows(tmp_path: Path, way: str) -> None:
    rows = read_rows(saved(tmp_path, HEAD + "0712000001,500,Prime de Noël\n254712000002,2000.50,", way), KES)
    assert [(row.payee, row.amount_minor, row.reference) for row in rows] == [
        ("254712000001", 500_00, "Prime de Noël"), ("254712000002", 2_000_50, ""),
    ]  # fmt: skip


@pytest.mark.parametrize(
    "text",
    [
        'Namba ya simu,Kiasi (Ksh)\n0712-000-001,KES 500\n254712000002.0,"2,000"\nJumla,"2,500/="',
        "Téléphone;Montant\n712000001;500,00\n'0712000002;2.000\n;2\u00a0500",
        'Lambar waya,Adadin kudi\n="0712000001",5.00E+02\nSubtotal,500\n0712000002,2000\nJimla,2000\nGrand total,2500',
        "Nomba foonu,Iye owó,Orúkọ\n0712000001,500,A\n0712000002,2000,Total Kenya\n0712000003,2500,TOTAL",
        "Telefone,valor_kes\n0712000001,500\nTelefone,valor_kes\n0712000002,2000",
    ],
)
def test_titles_numbers_and_totals_as_people_write_them(tmp_path: Path, text: str) -> None:
    rows = read_rows(written(tmp_path, text), KES)
    assert [(row.payee, row.amount_minor) for row in rows] == [("254712000001", 500_00), ("254712000002", 2_000_00)]
