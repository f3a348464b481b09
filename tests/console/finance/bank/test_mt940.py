"""Tests MT940 statements as banks write them, and as editors save them."""

from datetime import date

import pytest

from console.finance.bank.files import read_statements
from console.finance.bank.statement import BankLine, Statement
from kibubu_shared.tables.problems import TableError

HEAD = ":20:S1\n:25:01-234 56\n:28C:7/1\n"
FIRST = ":61:2611011102C1500,NTRFFT1//B1\n:86:Café and\nSons\n"
LAST = ":61:261103D250,50NCHGNONREF\n"
CLEAN = f"{HEAD}:60F:C261101KES1000,00\n{FIRST}{LAST}:62F:C261103KES2249,50\n:64:C261103KES7,\n:86:Thank you\n-\n"
LINES = [
    BankLine(date(2026, 11, 2), 150_000, "FT1", "B1 Café and Sons", bank_reference="B1"),
    BankLine(date(2026, 11, 3), -25_050, "", ""),
]
RIGHT = Statement("0123456", "KES", date(2026, 11, 1), date(2026, 11, 3), 100_000, 224_950, LINES)
PAGE_BREAK = f":62M:C261102KES2500,\n-\n{HEAD}:60M:C261102KES2500,\n"
SAME = {
    "clean": CLEAN,
    **{name: CLEAN.encode(name) for name in ("utf-8-sig", "utf-16", "cp1252")},
    **{repr(end): CLEAN.replace("\n", end) for end in ("\r\n", "\r", "\n\n", "  \n")},
    "a SWIFT envelope": "{1:F01BANKKENAAXXX0000000000}{2:I940BANKKENAXXXXN}{4:\n" + CLEAN.replace("-\n", "-}{5:}"),
    "a title": f"Benki Yetu\n940\n\n{CLEAN}",
    "decimal points": CLEAN.replace(",", "."),
    "leading zeros and a funds code": CLEAN.replace("D250,50", "DS000000250,50"),
    "an amount on the next line": CLEAN.replace("D250", "D\n250"),
    "two pages": CLEAN.replace(LAST, PAGE_BREAK + LAST),
}


def read(content):
    return read_statements(content if isinstance(content, bytes) else content.encode())


@pytest.mark.parametrize("form", SAME)
def test_each_form_is_the_same_statement(form):
    assert read(SAME[form]) == [RIGHT]


@pytest.mark.parametrize(
    ("old", "new", "at", "terms"),
    [
        ("D250,50", "RC250,50", 1, {"kind": "reversal"}),
        ("C1500,", "RD1500,", 0, {"kind": "reversal"}),
        ("NTRF", "NCHK", 0, {"kind": "cheque"}),
        (":61:261103", ":61:261105", 1, {"value_day": date(2026, 11, 5)}),
    ],
)
def test_reversals_cheques_and_later_value_dates_are_marked(old, new, at, terms):
    assert read(CLEAN.replace(old, new))[0].lines[at] == LINES[at]._replace(**terms)


def test_a_file_may_have_several_accounts_and_days_without_movements():
    quiet = ":20:S2\n:25:B\n:60F:D261104UGX500,\n:62F:D261105UGX500,\n"
    assert read(CLEAN + quiet) == [RIGHT, Statement("B", "UGX", date(2026, 11, 4), date(2026, 11, 5), -500, -500, [])]


def test_a_booking_date_may_lie_in_the_next_year():
    (found,) = read(f"{HEAD}:60F:C261231KES0,\n:61:2612310102C5,NTRFX\n:62F:C270102KES5,")
    assert found.lines[0].day == date(2027, 1, 2)


def test_a_long_or_wrapped_reference_stays_whole():
    long = CLEAN.replace("FT1", "FT1" * 9).replace("Café and\nSons", f"{'x' * 60} FT26\n288AB")
    assert read(long)[0].lines[0][2:4] == ("FT1" * 9, f"B1 {'x' * 60} FT26288AB")


@pytest.mark.parametrize(
    ("old", "new", "cause"),
    [
        (LAST, "", "line 8: the statement's lines lead to KES 2,500.00, but it closes with KES 2,249.50"),
        (":62F:C261103KES2249,50\n", "", "line 4: this statement has no closing balance"),
        (":62F:", ":62M:", "its next page is missing"),
        (":60F:C261101KES1000,00", ":13D:2611011200+0300", "not an intraday report, MT942"),
        (":64:", f"{LAST}:64:", "line 10: there is no opening balance"),
        ("01-234 56", "", "must name its account"),
        ("KES", "TND", "line 4: is in 'TND'"),
        ("KES2249", "UGX2249", "must be an amount in UGX"),
        ("KES2249", "USD2249", "line 9: must be in KES"),
        ("KES1000,00", "KES1.000,00", "line 4: must be a balance"),
        ("D250,50", "X250,50", "line 8: has no valid date"),
        (":61:261103", ":61:261303", "line 8: has no valid date"),
        ("250,50", "250,505", "line 8: must be an amount in KES"),
    ],
)
def test_a_refusal_names_its_cause(old, new, cause):
    with pytest.raises(TableError, match=cause):
        read(CLEAN.replace(old, new))
