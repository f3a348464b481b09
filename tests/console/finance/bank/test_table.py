"""A bank's CSV or workbook gives the clean file's statement, or a message that names the cause."""

import csv
import io
import random
from dataclasses import replace
from datetime import date, datetime, timedelta
from pathlib import Path

import openpyxl
import pytest

from console.finance.bank import statement
from console.finance.bank.layout import guess_layout, read_grid
from console.finance.bank.statement import BankLine, Statement
from console.finance.bank.table import Given, TableReader
from kibubu_shared.tables.problems import TableError
from kibubu_shared.tables.table import ReadOptions
from tests.kibubu_shared.tables.savings import workbook

HEAD = "Date,Ref,Details,Amount,Balance\n"
FIRST, LAST = "2026-11-02,FT1,Café,1500.00,2500.00\n", "2026-11-13,FT2,Fee,-250.50,2249.50\n"
CLEAN = HEAD + FIRST + LAST
LINES = [BankLine(date(2026, 11, 2), 150_000, "FT1", "Café"), BankLine(date(2026, 11, 13), -25_050, "FT2", "Fee")]
NOTHING_GIVEN = Given()
RIGHT = Statement("A", "KES", date(2026, 11, 2), date(2026, 11, 13), 100_000, 224_950, LINES)


@pytest.fixture
def grid_of(tmp_path):
    def grid_of(content):
        (path := tmp_path / "bank.csv").write_bytes(content if isinstance(content, bytes) else content.encode())
        return read_grid(path, ReadOptions(names_flags=False))

    return grid_of


@pytest.fixture
def read(grid_of):
    def read(content, order="", mark="", currency="KES", given=NOTHING_GIVEN, **choices):
        grid = grid_of(content)
        layout = replace(guess_layout(grid)[0], date_order=order, decimal_mark=mark, **choices)
        return TableReader(grid, layout, currency).statement("A", given)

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
    "Portuguese": "Data Mov.;Data Valor;Referência;Descrição;Débito;Crédito;Saldo\n"
    "02 de novembro de 2026;;FT1;Café;;1.500,00;2.500,00\n13-nov-2026;;FT2;Fee;250,50;;2.249,50\n",
    "the value date alone": CLEAN.replace("Date", "Value Date"),
    "two dates": "Transaction Date,Posting Date,Ref,Details,Withdrawal Amt.,Deposit Amt.,Closing Balance\n"
    "2026-11-01,2026-11-02,FT1,Café,,1500,2500\n2026-11-11,2026-11-13,FT2,Fee,250.50,,2249.50\n",
    "negative debits": "Date,Ref,Details,Debit,Credit,Balance\n"
    "2026-11-02,FT1,Café,,1500,2500\n2026-11-13,FT2,Fee,-250.50,,2249.50\n",
    "balances above": f"Opening balance:,1000.00,Closing balance:,2249.50\n{CLEAN}",
    "balances in one cell": f"Opening Balance: KES 1000.00\n{CLEAN}Closing Balance: KES 2249.50\n",
    "balances in a summary": f"{CLEAN}Opening Balance,Debits,Credits,Closing Bal\n1000.00,250.50,1500.00,2249.50\n",
    "balances instead of a column": "Date,Ref,Details,Amount\n,,Opening balance,1000\n2026-11-02,FT1,Café,1500\n"
    "2026-11-13,FT2,Fee,-250.50\n,,Closing balance,2249.50\n",
    "a row of units": f"{HEAD},,,KES,KES\n{FIRST}{LAST}",
    "two pages": f"{HEAD}{FIRST},,Carried forward,,2500.00\n{HEAD},,Brought forward,,2500.00\n{LAST}",
    "a web page": "<!DOCTYPE html><style>td {}</style><table><tr><td colspan=5>Bank</table><table>"
    + "".join("<tr><td><b>" + line.replace(",", "</b>&nbsp;<td>") for line in CLEAN.replace("é", "&#233;").split()),
    "Excel 2003 XML": '<?xml version="1.0"?><Workbook><Worksheet><Table>'
    + "".join(
        '<Row><Cell ss:Index="2"><Data>' + line.replace(",", "</Data></Cell><Cell><Data>") + "</Data></Cell></Row>"
        for line in CLEAN.splitlines()
    ),
    "Excel 97": Path(__file__).with_name("excel_97.xls").read_bytes(),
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


def test_a_workbook_with_real_days_and_numbers(tmp_path, read):
    book = openpyxl.Workbook()
    book.active.append(HEAD.strip().split(","))
    book.active.append([datetime.fromisoformat("2026-11-02 14:05"), "FT1", "Café", 1500, 2500])
    book.active.append([date(2026, 11, 13), "FT2", "Fee", -250.5, 2249.5])
    book.save(path := tmp_path / "bank.xlsx")
    assert read(path.read_bytes()) == RIGHT


WRONG = {
    "does not show both the opening and the closing balance": "Date,Amount\n2026-11-02,5\n",
    "either one column for the amount": "Date,Credit,Balance\n2026-11-02,5,5\n",
    "line 3, balance: does not equal the previous balance": CLEAN.replace("2249.50", "2000.00"),
    "line 3, date: is empty": CLEAN.replace("2026-11-13", ""),
    "line 2, amount: is empty": CLEAN.replace("1500.00", ""),
    "line 2, amount: '15-00' is not a valid amount": CLEAN.replace("1500.00", "15-00"),
    "line 2, amount: '.1500' is not a valid amount": CLEAN.replace("1500.00", "(1500"),
    "may be 2026-02-11 or 2026-11-02: choose the date format": with_days("02/11/2026", "03/11/2026"),
    "may be 2002-11-26 or 2026-11-02": with_days("26-11-02", "26-11-03"),
    "choose the decimal mark": "Date;Amount;Balance\n2026-11-02;1.500;2.500\n",
    "must be in KES": CLEAN.replace("Amount", "Amount (USD)"),
    "line 2, currency: must be KES, is 'USD'": "Date,Ccy,Amount,Balance\n2026-11-02,USD,5,5\n",
    "whether the newest line is the first": "Date,Amount,Balance\n2026-11-02,5,15\n2026-11-02,-5,10\n",
    "line 2: the file's opening balance is KES 0.00, but the lines start from KES 1,000.00": (
        f"{HEAD},,Opening balance,,0.00\n{FIRST}{LAST}"
    ),
    "line 4: the file's closing balance is KES 9.00, but the lines lead to": f"{CLEAN},,Closing balance,,9.00\n",
    "line 1: the file's closing balance": f"Closing balance as at 30 November,9.00\n{CLEAN}",
    "line 3, balance: does not equal": f"{HEAD}{FIRST},,Carried forward,,7.00\n{LAST}",
    "line 2: nothing shows whether this amount is money in": "Date,Amount,Balance\n2026-11-02,5,15\n2026-11-03,5,20\n",
    "line 2: nothing shows": "Date,Kind,Amount,Balance\n2026-11-02,Sortie,5,15\n2026-11-03,Entrée,5,20\n",
    "is negative, but 'CR' means money in": "Date,Amount,Type,Balance\n2026-11-02,-5,CR,10\n",
    "line 3: the newest line has no balance": CLEAN.replace("2249.50", ""),
    "line 1, date: the line looks like a row": FIRST + HEAD + LAST,
    "more fields than the header": CLEAN.replace("1500.00", "1,500.00"),
    "may have swapped days and months": f"{HEAD}2026-12-11,,,-1,9\n13/11/2026,,,-1,8\n14/11/2026,,,-1,7\n",
    "has no line with a date and an amount": "Dear customer\n",
    "is empty$": "\n\n",
}


@pytest.mark.parametrize("cause", WRONG)
def test_a_refusal_names_its_cause(read, cause):
    with pytest.raises(TableError, match=cause):
        read(WRONG[cause])


def test_the_form_settles_what_the_file_does_not_show(read):
    unclear = "Date;Amount;Balance\n02/11/2026;1.500;2.500\n"
    assert read(unclear, "day", ",", positive_means="credit").lines == [BankLine(date(2026, 11, 2), 150_000, "", "")]
    assert read(unclear, "month", ",", "UGX", positive_means="debit").lines == [
        BankLine(date(2026, 2, 11), -1_500, "", "")
    ]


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


def test_words_in_a_column_give_the_oldest_line_its_sign(read):
    known = "date,type,amount,balance\n2026-11-02,Withdrawal,300,700\n2026-11-03,Deposit,5,705\n"
    assert [line.amount_minor for line in read(known).lines] == [-30_000, 500]
    unknown, roles = known.replace("Withdrawal", "Kutoa"), ("date", "side", "amount", "balance")
    with pytest.raises(TableError, match="line 2, side: choose whether 'Kutoa' means money in or money out"):
        read(unknown, roles=roles)
    assert read(unknown, roles=roles, sides={"kutoa": -1}) == read(known)


def test_a_negative_debit_among_positive_ones_is_a_reversal(read):
    found = read("Date,Debit,Credit,Balance\n2026-11-02,-5,,15\n2026-11-03,3,,12\n")
    assert (found.opening_minor, [line.amount_minor for line in found.lines]) == (1_000, [500, -300])


def test_no_text_is_dropped(read, grid_of):
    table = "Date,Details,Remarks,Branch,Amount,Balance\n2026-11-02,Cash,Duka,Voi,-5,10\n,FT26288,,,,\n"
    assert read(table).lines[0].text == "Cash Duka Voi FT26288"
    assert (guess_layout(grid_of(table))[1], guess_layout(grid_of(CLEAN))[1]) == (False, True)


def test_entered_balances_are_checked(read):
    table = "Date,Ref,Details,Amount\n2026-11-13,FT2,Fee,-250.50\n2026-11-02,FT1,Café,1500\n"
    assert read(table, given=Given(100_000, 224_950)) == RIGHT
    with pytest.raises(TableError, match=r"entered closing balance is KES 1\.00, but the lines lead to KES 2,249\.50"):
        read(table, given=Given(100_000, 100))
    with pytest.raises(TableError, match="the entered opening balance"):
        read(CLEAN, given=Given(1))


@pytest.mark.parametrize("table", [HEAD, f"{HEAD}No transactions\n", "There are no transactions.\n"])
def test_a_period_without_movements(read, table):
    days = date(2026, 11, 1), date(2026, 11, 30)
    assert read(table, given=Given(500, 500, *days)) == Statement("A", "KES", *days, 500, 500, [])
    with pytest.raises(TableError, match="enter the first and the last day"):
        read(table, given=Given(500, 500))
    with pytest.raises(TableError, match="the lines lead to"):
        read(table, given=Given(500, 600, *days))


def test_an_entered_period_must_include_the_lines(read):
    assert read(CLEAN, given=Given(last_day=date(2026, 11, 30))) == replace(RIGHT, last_day=date(2026, 11, 30))
    with pytest.raises(TableError, match="include all lines"):
        read(CLEAN, given=Given(last_day=date(2026, 11, 12)))


DATE_FORMS = ("%Y-%m-%d", "%d/%m/%Y", "%m/%d/%Y", "%d.%m.%y", "%y-%m-%d", "%d-%b-%Y", "%b %d, %Y", "%a, %d %B %Y %H:%M")
TITLES = (
    ["Date", "Reference", "Details", "Amount", "Debit", "Credit", "Balance"],
    ["Tag", "Beleg", "Text", "Betrag", "Soll", "Haben", "Stand"],
    None,
)


def resaved(chance, missing=None):
    """Return a random statement, and a table of it in a random form. `missing` is the index of a row to leave out."""
    days = sorted(date(2026, 10, 25) + timedelta(chance.randrange(9)) for _ in range(12))
    days[0], days[-1] = date(2026, 10, 20), date(2026, 11, 14)
    lines = [
        BankLine(day, (-1) ** at * chance.randrange(1, 10**7), f"FT26X{at}Q", "Café; Duka, Voi")
        for at, day in enumerate(days)
    ]
    group, mark = chance.choice([("", "."), (",", "."), (".", ","), ("\u202f", ","), ("'", ".")])
    minus, date_form = chance.choice(["-{}", "({})", "{}-", "{} DR"]), chance.choice(DATE_FORMS)
    titles, kept = chance.choice(TITLES), chance.choice([(0, 1, 2, 3, 6), (0, 1, 2, 4, 5, 6), (6, 5, 4, 0, 2, 1)])
    is_daily = titles is TITLES[0] and chance.random() < 0.5

    def figure(minor):
        text = f"{abs(minor) // 100:,}".replace(",", group) + f"{mark}{abs(minor) % 100:02}"
        return minus.format(text) if minor < 0 else text

    rows, balance = [], 10**8
    for at, (day, minor, reference, text, *_) in enumerate(lines):
        balance += minor
        sides = (figure(-minor), "") if minor < 0 else ("", figure(minor))
        shown = "" if is_daily and day in days[at + 1 :] else figure(balance)
        rows += [[day.strftime(date_form), reference, text, figure(minor), *sides, shown]] * (at != missing)
    rows = [[row[at] for at in kept] for row in [titles] * bool(titles) + rows[:: chance.choice([1, -1])]]
    rows.insert(chance.randrange(len(rows)), [])
    rows = [["Benki Yetu"], ["Account", "0123456"], []] * chance.randrange(2) + rows
    file, separator = io.StringIO(), chance.choice([",", ";", "\t", "|", "xlsx", "html"])
    if separator == "html":
        file.write("<table>" + "".join("<tr>" + "".join(f"<td>{text}" for text in row) for row in rows))
    elif separator != "xlsx":
        csv.writer(file, delimiter=separator, lineterminator=chance.choice(["\n", "\r\n"])).writerows(rows)
    encoding = chance.choice(["utf-8", "utf-8-sig", "utf-16", *["cp1252"] * (group != "\u202f")])
    content = workbook(notes=[], data=rows) if separator == "xlsx" else file.getvalue().encode(encoding)
    return Statement("A", "KES", days[0], days[-1], 10**8, balance, lines), content


@pytest.mark.parametrize("seed", range(80))
def test_any_resaved_form_gives_the_same_figures_and_keeps_the_text(read, seed):
    right, content = resaved(random.Random(seed))
    found = read(content)
    assert replace(found, lines=[]) == replace(right, lines=[])
    for line, expected in zip(found.lines, right.lines, strict=True):
        assert line[:2] == expected[:2]
        assert expected.reference in f"{line.reference} {line.text}"
        assert expected.text in line.text


@pytest.mark.parametrize("seed", range(20))
def test_a_missing_row_is_noticed_in_any_form(read, seed):
    with pytest.raises(TableError, match="is a line missing"):
        read(resaved(random.Random(seed), missing=1 + seed % 10)[1])


def test_a_mark_on_the_credits_does_not_prove_that_an_unmarked_amount_is_one(read):
    table = HEAD + "2026-11-02,FT1,Cash,300.00,700.00\n2026-11-13,FT2,Cash,50.00 CR,750.00\n"
    with pytest.raises(TableError, match="line 2: nothing shows whether"):
        read(table)
    assert [one.amount_minor for one in read(table, positive_means="debit").lines] == [-30_000, 5_000]


def test_cr_and_dr_keep_their_meaning_if_positive_amounts_are_debits(read):
    for amount, amount_minor in (("5.00 DR", -500), ("5.00 CR", 500), ("-5.00", 500), ("(5.00)", 500)):
        table = f"{HEAD}2026-11-02,FT1,Cash,{amount},700.00\n"
        assert read(table, positive_means="debit").lines[0].amount_minor == amount_minor
