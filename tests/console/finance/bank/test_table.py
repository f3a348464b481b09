"""A bank's CSV or workbook gives the clean file's statement, or a message that names the cause."""

from datetime import date, datetime

import openpyxl
import pytest

from console.finance.bank import statement
from console.finance.bank.statement import BankLine, Statement
from console.finance.bank.table import read_bank_table
from kibubu_tables.problems import TableError
from kibubu_tables.table import ReadOptions

HEAD = "Date,Ref,Details,Amount,Balance\n"
FIRST, LAST = "2026-11-02,FT1,Café,1500.00,2500.00\n", "2026-11-13,FT2,Fee,-250.50,2249.50\n"
CLEAN = HEAD + FIRST + LAST
LINES = [BankLine(date(2026, 11, 2), 150_000, "FT1", "Café"), BankLine(date(2026, 11, 13), -25_050, "FT2", "Fee")]
RIGHT = Statement("A", "KES", date(2026, 11, 2), date(2026, 11, 13), 100_000, 224_950, LINES)


@pytest.fixture
def read(tmp_path):
    def read(text, order="", mark="", currency="KES"):
        (path := tmp_path / "bank.csv").write_text(text, encoding="utf-8")
        return read_bank_table(path, "A", currency, ReadOptions(decimal_mark=mark), order)

    return read


def with_days(first, last):
    return CLEAN.replace("2026-11-02", first).replace("2026-11-13", last)


SAME = {
    "clean": CLEAN,
    "newest first": HEAD + LAST + FIRST,
    "two columns": "Txn Date,Value Date,Ref,Narrative,Money Out,Money In,Balance (KES)\n"
    '2026-11-02,,FT1,Café,-,"1,500.00","2,500.00 CR"\n2026-11-13,,FT2,Fee,250.50,0.00,"2,249.50 Cr"\n',
    "a column for the side": "Date,Ref,Details,Amount,Type,Balance\n"
    "2026-11-02,FT1,Café,1500,C,2500\n2026-11-13,FT2,Fee,250.50,D,2249.50\n",
    "French": "Date opération;Référence;Libellé;Montant;Solde\n"
    "02/11/2026;FT1;Café;+1 500,00;2 500,00\n13/11/2026;FT2;Fee;-250,50;2 249,50\n",
    "a title and footers": f"Bank of Somewhere\n\n{CLEAN}Total,,,1249.50,2249.50\nPage 1 of 1\n",
    "a description on two lines": f"{HEAD}{FIRST},,more words,,\n{LAST}",
    "brought forward": f"{HEAD}2026-11-02,,BAL B/FWD,,1000.00\n{FIRST}{LAST},,Closing balance,,2249.50\n",
    "brought forward as a credit": f"{HEAD}2026-11-02,,Opening Balance,1000.00,1000.00\n{FIRST}{LAST}",
    "shillings": CLEAN.replace("1500.00", "1500/-").replace("2500.00", "Ksh 2500/="),
    **{
        minus: CLEAN.replace("-250.50", minus)
        for minus in ("(250.50)", "250.50-", "250.50 DR", "Dr 250.50", "−250.50", "KES -250.50", "KES (250.50)")
    },
    **{
        first: with_days(first, last)
        for first, last in (
            ("2/11/26", "13/11/26"), ("11/02/2026 2:05 PM", "11/13/2026 11:59 PM"), ("02-NOV-26", "13-NOV-26"),
            ("20261102", "20261113"), ("02Nov2026", "13Nov2026"), ("2026-11-02T23:59:00Z", "2026-11-13T00:00:00+03:00"),
        )
    },
}  # fmt: skip


@pytest.mark.parametrize("form", SAME)
def test_each_form_is_the_same_statement(read, form):
    assert read(SAME[form]) == RIGHT


def test_a_workbook_with_real_days_and_numbers(tmp_path):
    book = openpyxl.Workbook()
    book.active.append(HEAD.strip().split(","))
    book.active.append([datetime.fromisoformat("2026-11-02 14:05"), "FT1", "Café", 1500, 2500])
    book.active.append([date(2026, 11, 13), "FT2", "Fee", -250.5, 2249.5])
    book.save(path := tmp_path / "bank.xlsx")
    assert read_bank_table(path, "A", "KES", ReadOptions()) == RIGHT


WRONG = {
    "no column balance": "Date,Amount\n2026-11-02,5\n",
    "must have a column amount": "Date,Credit,Balance\n2026-11-02,5,5\n",
    "line 3, balance: does not equal the previous balance": CLEAN.replace("2249.50", "2000.00"),
    "line 3, date: is empty": CLEAN.replace("2026-11-13", ""),
    "line 2, amount: is empty": CLEAN.replace("1500.00", ""),
    "line 2, amount: '15-00' is not a valid amount": CLEAN.replace("1500.00", "15-00"),
    "line 2, amount: '.1500' is not a valid amount": CLEAN.replace("1500.00", "(1500"),
    "whether the day comes first": with_days("02/11/2026", "03/11/2026"),
    "the year may be first or last": with_days("26-11-02", "26-11-13"),
    "choose the decimal mark": "Date;Amount;Balance\n2026-11-02;1.500;2.500\n",
    "must be in KES": CLEAN.replace("Amount", "Amount (USD)"),
    "line 2, currency: must be KES, is 'USD'": "Date,Ccy,Amount,Balance\n2026-11-02,USD,5,5\n",
    "whether the newest line is the first": "Date,Amount,Balance\n2026-11-02,5,15\n2026-11-02,-5,10\n",
    "has no rows": f"{HEAD}No transactions\n",
}


@pytest.mark.parametrize("cause", WRONG)
def test_a_refusal_names_its_cause(read, cause):
    with pytest.raises(TableError, match=cause):
        read(WRONG[cause])


def test_the_form_settles_what_the_file_does_not_show(read):
    unclear = "Date;Amount;Balance\n02/11/2026;1.500;2.500\n"
    assert read(unclear, "day", ",").lines == [BankLine(date(2026, 11, 2), 150_000, "", "")]
    assert read(unclear, "month", ",", "UGX").lines == [BankLine(date(2026, 2, 11), 1_500, "", "")]


def test_an_order_that_the_file_contradicts_is_refused(read):
    with pytest.raises(TableError, match="line 3, date: '13/11/2026' is not a valid date if the month comes first"):
        read(with_days("02/11/2026", "13/11/2026"), "month")


def test_the_oldest_line_has_its_side_though_no_balance_proves_it(read):
    assert read("Date,Amount,Dr/Cr,Balance\n2026-11-02,5,DR,10\n").opening_minor == 1_500


def test_the_most_lines_and_one_more(read, monkeypatch):
    monkeypatch.setattr(statement, "BANK_LINES_MAX", 2)
    assert read(SAME["a title and footers"]) == RIGHT
    with pytest.raises(TableError, match="at most 2 lines"):
        read(CLEAN + LAST)
