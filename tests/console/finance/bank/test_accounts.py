"""Statements that overlap, come twice, leave a gap or have batch entries."""

import random
from dataclasses import replace
from itertools import accumulate

import pytest

from console.finance.bank.accounts import BANK_ACCOUNTS_MAX
from console.finance.bank.statement import BankLine
from console.limits import MATCH_DAYS_MAX
from kibubu_shared.tables.problems import TableError
from tests.console.finance.bank.desk import TODAY, day, statement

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
    (account,) = bank.accounts.listed()
    assert account.opening_minor + sum(one.amount_minor for one in bank.matches.open_lines()) == account.closing_minor
    assert bank.accounts.balance_minor(account, day(2)) == 150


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


def test_an_afternoon_that_looks_like_a_repeat_comes_with_the_whole_day(bank):
    morning, afternoon = ((2, 5, "FT26359"), (2, -5, "Sweep")), ((2, 5, "FT26360"), (2, -5, "Sweep"))
    assert [bank.take(statement(100, *lines)) for lines in (morning, afternoon, morning + afternoon)] == [2, 0, 2]
    assert sorted(one.text for one in bank.matches.open_lines()) == ["FT26359", "FT26360", "Sweep", "Sweep"]


def test_a_weekend_may_be_booked_ahead(bank):
    assert bank.take(statement(0, (TODAY + MATCH_DAYS_MAX, 1))) == 1


def test_the_days_of_one_file_may_stand_in_any_order(bank):
    days = [statement(number, (number, 1)) for number in range(1, 8)]
    bank.take(days[3])
    assert bank.take(*(days[at] for at in (6, 0, 4, 2, 1, 5, 3))) == 6
    assert [(one.opening_minor, one.closing_minor) for one in bank.accounts.listed()] == [(1, 8)]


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
        (account,) = bank.accounts.listed()
        assert (account.opening_minor, account.closing_minor) == (balances[low], balances[high])
        assert sorted((one.day.day, one.amount_minor) for one in bank.matches.open_lines()) == sorted(history[low:high])


def test_the_most_accounts_each_with_the_same_sum_and_one_more(bank):
    assert bank.take(*(statement(0, (1, 5), name=f"B{at}") for at in range(BANK_ACCOUNTS_MAX))) == BANK_ACCOUNTS_MAX
    assert sum(bank.accounts.balance_minor(one, day(1)) for one in bank.accounts.listed()) == 5 * BANK_ACCOUNTS_MAX
    with pytest.raises(TableError, match="at most 50 bank accounts"):
        bank.take(WEEK)


@pytest.mark.parametrize("is_whole_first", [False, True])
def test_a_batch_entry_is_matched_by_its_parts_and_counted_once(bank, is_whole_first):
    whole = statement(0, (1, 30), (2, 1))
    parts = tuple(BankLine(day(1), minor, f"FT{minor}", "") for minor in (10, 20))
    split = replace(whole, lines=[whole.lines[0]._replace(parts=parts), whole.lines[1]])
    for one in ((whole,) if is_whole_first else ()) + (split, split, statement(0, (1, 30), (2, 1), (3, 2))):
        bank.take(one)
    assert [one.amount_minor for one in bank.matches.open_lines()] == [2, 1, 20, 10]
    assert bank.accounts.balance_minor(bank.accounts.named("A"), day(0)) == 0


def test_an_import_that_stops_before_its_audit_entry_leaves_nothing(bank):
    def stop(*_):
        raise SystemExit

    before = bank.everything()
    with pytest.raises(SystemExit):
        type(bank.accounts)(replace(bank.scope, record=stop)).import_file([WEEK], "week.csv", b"week")
    assert bank.everything() == before
    assert bank.take(WEEK, content=b"week") == 5
    assert [one.content for one in bank.everything()["bank_files"]] == [b"week"]


@pytest.mark.parametrize("is_known", [False, True])
@pytest.mark.parametrize(("text", "content"), [("Deposit FT26359", b"another file"), ("Cash", b"the file")])
def test_a_short_statement_is_not_counted_under_two_names(bank, text, content, is_known):
    if is_known:
        bank.take(statement(0, (1, 1_000), name="B"))
    bank.take(statement(1_000, (2, 500, text)), content=b"the file")
    with pytest.raises(TableError, match="has the lines and balances of A"):
        bank.take(statement(1_000, (2, 500, text), name="B"), content=content)


def test_two_accounts_may_have_equal_balances_and_lines(bank):
    for number in (1, 2):
        for name in "AB":
            bank.take(statement(500 * number, (number, 500, f"Deposit FT2635{number}{name}"), name=name))
    assert [one.closing_minor for one in bank.accounts.listed()] == [1_500, 1_500]
