"""Statements that overlap, come twice or leave a gap; matching, settling and reopening."""

import random
from dataclasses import replace
from datetime import date, timedelta
from itertools import accumulate

import pytest

from console.errors import RefusedError
from console.finance.bank.matching import BANK_ACCOUNTS_MAX, EPOCH, Item, Reconciliation, matches
from console.finance.bank.statement import BankLine, Statement
from console.index.search_index import SearchIndex
from console.limits import MATCH_DAYS_MAX
from console.records import Records
from kibubu_client.country_clock import clock_of
from kibubu_tables.problems import TableError

TODAY = 30


def day(number):
    return date(2026, 10, 31) + timedelta(days=number)


def statement(opening_minor, *lines, name="A", days=None):
    """Each line is a day, an amount, and maybe a text."""
    made = [BankLine(day(number), minor, "", "".join(text)) for number, minor, *text in lines]
    first, last = days or (min(lines)[0], max(lines)[0])
    return Statement(
        name, "KES", day(first), day(last), opening_minor, opening_minor + sum(one[1] for one in lines), made
    )


class Desk(Reconciliation):
    def __init__(self, folder=None):
        self.records, self.index = Records(folder), SearchIndex(folder)
        super().__init__(self.records, self.index, "KES", lambda: clock_of("KES").start_ns(day(TODAY)))

    def take(self, *statements):
        return self.take_in(statements, "amina")

    def issue(self, key, number, amount_minor, text="", ledger=404):
        with self.index.writing() as db:
            row = (key, ledger, (day(number) - EPOCH).days, amount_minor, text)
            db.exec_driver_sql("REPLACE INTO issues VALUES (?, ?, ?, ?, 0, ?, 0)", row)

    def everything(self):
        with self.records.open() as db:
            return list(db.iterdump())

    def close(self):
        self.records.close()
        self.index.close()


@pytest.fixture
def bank():
    """Without a ledger's side."""
    yield (made := Desk())
    made.close()


@pytest.fixture
def desk(tmp_path):
    yield (made := Desk(tmp_path))
    made.close()


WEEK = statement(100, (2, 50), (3, 7), (3, 7), (5, -20), (6, 30))  # closes with 174
JOINING = {
    "the same again": (WEEK, 0),
    "the next": (statement(174, (9, 30)), 1),
    "the one before": (statement(50, (1, 50)), 1),
    "overlapping": (statement(164, (5, -20), (6, 30), (6, 30), (7, 1)), 2),
    "a part of it": (statement(150, (3, 7), (3, 7)), 0),
    "around it": (statement(99, (1, 1), (2, 50), (3, 7), (3, 7), (5, -20), (6, 30), (7, 1)), 2),
    "the afternoon, with the morning's amount": (statement(174, (6, 30)), 1),
    "the morning, with the afternoon's amount": (statement(50, (2, 50)), 1),
    "an older download of its last day": (statement(144, days=(6, 6)), 0),
    "opening on the day before": (statement(174, (7, 30), days=(6, 7)), 1),
    "a line that is dated back": (statement(174, (4, -1), (9, 30)), 2),
    "a quiet day": (statement(174, days=(9, 9)), 0),
    "a late day whose lines cancel out": (statement(164, (4, 5), (4, -5)), 2),
}


@pytest.mark.parametrize("case", JOINING)
def test_only_what_is_new_is_taken_in(bank, case):
    other, new = JOINING[case]
    assert [bank.take(one) for one in (WEEK, other, other, WEEK)] == [5, new, 0, 0]
    (account,) = bank.accounts()
    assert account.opening_minor + sum(one.amount_minor for one in bank.open_lines()) == account.closing_minor
    assert bank.balance_minor(account, day(2)) == 150


REFUSED = {
    "a gap after": (statement(200, (9, 1)), "to KES 1.74 on 2026-11-06, and it runs from KES 2.00.*missing between"),
    "a gap before": (statement(0, (1, 1)), "missing between"),
    "other balances": (statement(0, (3, 7), (3, 7)), "for another account"),
    "other lines": (statement(100, (2, 50), (4, 14), (5, -20), (6, 30)), "a line of KES 0.07 on 2026-11-03"),
    "a line more": (statement(150, (3, 7), (3, 7), (4, 1), (5, -20)), "for another account"),
    "a line less": (replace(WEEK, lines=WEEK.lines[1:]), "is a line missing"),
    "another name": (replace(WEEK, bank_account="KE12A"), "has the lines and balances of A"),
    "another currency": (replace(WEEK, currency="UGX"), "must be in KES"),
    "days to come": (statement(174, (TODAY + MATCH_DAYS_MAX + 1, 1)), "in the future"),
}


@pytest.mark.parametrize("case", REFUSED)
def test_a_file_that_does_not_fit_changes_nothing(bank, case):
    other, cause = REFUSED[case]
    bank.take(WEEK)
    before = bank.everything()
    with pytest.raises(TableError, match=cause):
        bank.take(statement(0, (1, 9), name="B"), other)
    assert bank.everything() == before


def test_the_morning_of_a_day_whose_lines_cancel_out_is_no_afternoon(bank):
    assert bank.take(statement(100, (1, 3), (2, 5), (2, -5))) == 3
    assert bank.take(statement(103, (2, 5))) == 0


def test_a_weekend_may_be_booked_ahead(bank):
    assert bank.take(statement(0, (TODAY + MATCH_DAYS_MAX, 1))) == 1


def test_the_days_of_one_file_may_stand_in_any_order(bank):
    days = [statement(number, (number, 1)) for number in range(1, 8)]
    bank.take(days[3])
    assert bank.take(*(days[at] for at in (6, 0, 4, 2, 1, 5, 3))) == 6
    assert [(one.opening_minor, one.closing_minor) for one in bank.accounts()] == [(1, 8)]


@pytest.mark.parametrize("seed", range(20))
def test_any_downloads_of_one_history_give_that_history(bank, seed):
    """Each begins with a day and ends at any moment, as a bank's web site gives them. Few amounts, so many repeat."""
    draw = random.Random(seed)
    history = [(number, draw.choice((5, -5, 8, -3))) for number in range(1, 9) for _ in range(draw.randint(1, 4))]
    balances = list(accumulate((minor for _, minor in history), initial=100))
    mornings = [at for at in range(len(history)) if not at or history[at - 1][0] != history[at][0]]
    low = high = draw.choice(mornings)
    for _ in range(8):
        first = draw.choice([at for at in mornings if at <= high])
        end = draw.randint(max(first + 1, low), len(history))
        bank.take(statement(balances[first], *history[first:end]))
        low, high = min(low, first), max(high, end)
        (account,) = bank.accounts()
        assert (account.opening_minor, account.closing_minor) == (balances[low], balances[high])
        assert sorted((one.day.day, one.amount_minor) for one in bank.open_lines()) == sorted(history[low:high])


def test_the_most_accounts_each_with_the_same_sum_and_one_more(bank):
    assert bank.take(*(statement(0, (1, 5), name=f"B{at}") for at in range(BANK_ACCOUNTS_MAX))) == BANK_ACCOUNTS_MAX
    assert sum(bank.balance_minor(one, day(1)) for one in bank.accounts()) == 5 * BANK_ACCOUNTS_MAX
    with pytest.raises(TableError, match="at most 50 bank accounts"):
        bank.take(WEEK)


def line(text="", number=10, minor=500, key="1"):
    return Item(key, day(number), minor, "", text)


def issue(reference="", number=10, minor=500, key="i"):
    return Item(key, day(number), minor, reference, "")


@pytest.mark.parametrize(
    ("lines", "issues", "count"),
    [
        ([line("Float FT 2635-9 Njeri", 20)], [issue("ft26359")], 1),
        ([line("REF:FT26359|NJERI")], [issue("FT/26359")], 1),
        ([line("DEPOT KONE")], [issue("Dépôt Koné")], 1),
        ([line("FT263590")], [issue("FT26359")], 0),
        ([line("FT26359", minor=501)], [issue("FT26359")], 0),
        ([line("FT26359", minor=-500)], [issue("FT26359")], 0),
        ([line("No 123")], [issue("123")], 0),
        ([line("FT26359"), line("FT26359", key="2")], [issue("FT26359")], 0),
        ([line("FT26359")], [issue("FT26359", key=key) for key in "ijk"], 0),
        ([line(number=10 + MATCH_DAYS_MAX)], [issue()], 1),
        ([line(number=10 - MATCH_DAYS_MAX)], [issue()], 1),
        ([line(number=11 + MATCH_DAYS_MAX)], [issue()], 0),
        ([line()], [issue(), issue(number=11, key="j")], 0),
        ([line("FT26359"), line(key="2")], [issue("FT26359"), issue(key="j")], 2),
    ],
)
def test_only_what_is_beyond_doubt_matches(lines, issues, count):
    assert matches(lines, issues) == list(zip(lines, issues, strict=False))[:count]


def ids(items):
    return {one.id for one in items}


def test_what_matches_leaves_both_lists_and_a_reopened_pair_stays_on_them(desk):
    desk.take(statement(0, (10, 500, "FT26359"), (10, -7, "Fee")))
    desk.issue("paid", 10 - MATCH_DAYS_MAX, 500, "FT26359")
    desk.issue("earlier", 9 - MATCH_DAYS_MAX, 500, "FT26359")
    desk.issue("abroad", 10, 500, "FT26359", ledger=800)
    assert (desk.match(), desk.match()) == (1, 0)
    assert ([one.text for one in desk.open_lines()], desk.open_issues()) == (["Fee"], [])
    ((settled,), _) = desk.settlements(5)
    assert (settled["bank_minor"], settled["person"]) == (500, "")
    Reconciliation(desk.records, desk.index, "UGX", lambda: 0).reopen(settled["number"])
    assert desk.open_issues() == []
    desk.reopen(settled["number"])
    assert (desk.match(), len(desk.open_lines()), ids(desk.open_issues())) == (0, 2, {"paid"})


def test_a_difference_needs_a_note_and_nothing_is_settled_twice(desk):
    desk.take(statement(0, (10, 300), (10, 193)))
    desk.issue("i", 10, 500, "FT1")
    lines, before = ids(desk.open_lines()), desk.everything()
    for ticked, cause in (((set(), set()), "Select"), ((lines, {"i"}), "differ"), ((lines, {"x"}), "already matched")):
        with pytest.raises(RefusedError, match=cause):
            desk.settle(*ticked, "amina", "")
    assert desk.everything() == before
    desk.settle(lines, {"i"}, "amina", "The bank's fee")
    assert (desk.open_lines(), desk.open_issues(), desk.settlements(5)[1]) == ([], [], -7)
    with pytest.raises(RefusedError, match="already matched"):
        desk.settle(lines, set(), "baraka", "Again")


def test_interest_that_is_paid_on_after_it_was_settled_comes_back_with_the_rest(desk):
    desk.take(statement(0, (10, 900)))
    desk.issue("interest", 10, 600)
    desk.settle(ids(desk.open_lines()), {"interest"}, "amina", "Not all is paid yet")
    desk.issue("interest", 10, 900)
    assert [one.amount_minor for one in desk.open_issues()] == [300]
    desk.settle(set(), {"interest"}, "amina", "The rest")
    assert (desk.open_issues(), desk.settlements(5)[1]) == ([], 0)
