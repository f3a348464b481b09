"""Matching, undoing, and the changes that need a second approver."""

import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import replace

import pytest

from console.errors import RefusedError
from console.finance.bank import adjustments
from console.finance.bank.adjustments import Adjustments
from console.finance.bank.matches import Filter, Matches
from console.index.search_index import SearchIndex
from console.limits import ADJUSTMENT_DAYS_MAX, MATCH_DAYS_MAX
from console.records import Records
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.ids import new_id
from tests.console.database.released import released_file
from tests.console.finance.bank.desk import Desk, day, ids, statement


def test_an_undone_match_is_kept_with_both_sides_and_is_not_made_again(bank):
    bank.take(statement(0, (10, 500, "FT26359"), (10, -7, "Fee")))
    bank.issue("paid", 10 - MATCH_DAYS_MAX, 500, "FT26359")
    bank.issue("earlier", 9 - MATCH_DAYS_MAX, 500, "FT26359")
    bank.issue("abroad", 10, 500, "FT26359", ledger=800)
    assert (bank.matches.auto_match(), bank.matches.auto_match()) == (1, 0)
    assert ([one.text for one in bank.matches.open_lines()], bank.matches.open_entries()) == (["Fee"], [])
    (match,) = bank.matches.newest()
    with pytest.raises(RefusedError):
        Matches(replace(bank.scope, currency=currency_of("UGX"))).undo(match.row.number)
    for _ in range(2):
        bank.matches.undo(match.row.number, "Wrong agent")
    assert [detail for action, _, detail in bank.trail if action == "reopened"] == [
        "bank KES 5.00, ledger KES 5.00: Wrong agent"
    ]
    assert (bank.matches.auto_match(), ids(bank.matches.open_entries())) == (0, {"paid"})
    (undone,) = bank.matches.newest(status="undone")
    assert (undone.lines[0].text, undone.entries[0].reference, undone.row.undone_by) == ("FT26359", "FT26359", "amina")


def test_a_difference_is_written_off_only_by_a_second_person(bank):
    bank.take(statement(0, (10, 300), (10, 193)))
    bank.issue("i", 10, 500, "FT1")
    lines, before = bank.matches.open_lines(), bank.everything()
    for ticked, cause in ((([], []), "Select"), ((lines, ["i"]), "differ"), ((lines, ["x"]), "already matched")):
        with pytest.raises(RefusedError, match=cause):
            bank.match(*ticked)
    assert bank.everything() == before
    form = new_id()
    (number,) = {bank.match(lines, ["i"], "The bank's fee", form) for _ in range(2)}
    assert (bank.matches.open_lines(), len(adjustments.pending(bank.scope.records, bank.now_ns()))) == (lines, 1)
    with pytest.raises(RefusedError, match="another person"):
        Adjustments(replace(bank.scope, person="Amina")).decide(number, approve=True)
    for _ in range(2):
        bank.checker.decide(number, approve=True)
    assert (bank.matches.open_lines(), bank.matches.open_entries(), bank.matches.totals()) == ([], [], (-7, 0))
    assert bank.trail[-1] == ("approved", f"/trust/adjustments/{number}", "write-off, KES -0.07")
    with pytest.raises(RefusedError, match="already been decided"):
        bank.adjustments.decide(number, approve=False)


def test_a_debit_cannot_be_hidden_behind_a_credit_by_one_person(bank):
    bank.take(statement(0, (10, 500), (11, -500)))
    number = bank.match(bank.matches.open_lines(), note="Returned")
    assert len(bank.matches.open_lines()) == 2
    bank.today += ADJUSTMENT_DAYS_MAX
    assert not adjustments.pending(bank.scope.records, bank.now_ns())
    with pytest.raises(RefusedError, match="already been decided"):
        bank.checker.decide(number, approve=True)


def test_consoles_that_approve_rival_write_offs_at_once_apply_one(bank, place):
    bank.take(statement(0, (10, -500)))
    numbers = [bank.match(bank.matches.open_lines(), note="Charge") for _ in range(4)]

    def approve(number):
        with closing(Records(place)) as records, suppress(RefusedError):
            Adjustments(replace(bank.scope, records=records, person="baraka")).decide(number, approve=True)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(approve, numbers))
    assert (bank.matches.totals()[0], len(adjustments.pending(bank.scope.records, bank.now_ns()))) == (-500, 3)


def test_interest_that_grows_after_its_match_comes_back_with_the_rest(bank):
    bank.take(statement(0, (10, 900)))
    bank.issue("interest", 10, 500)
    stale = bank.match(bank.matches.open_lines(), ["interest"], "Not all is paid yet")
    bank.issue("interest", 10, 600)
    with pytest.raises(RefusedError, match="has changed"):
        bank.checker.decide(stale, approve=True)
    bank.checker.decide(bank.match(bank.matches.open_lines(), ["interest"], "Not all is paid yet"), approve=True)
    bank.issue("interest", 10, 900)
    assert [one.amount_minor for one in bank.matches.open_entries()] == [300]
    bank.checker.decide(bank.match([], ["interest"], "The rest"), approve=True)
    assert (bank.matches.open_entries(), bank.matches.totals()[0]) == ([], 0)


def test_a_removal_needs_approval_deletes_nothing_and_frees_the_statement(bank):
    bank.take(week := statement(0, (10, 500, "FT26359")))
    bank.issue("i", 10, 500, "FT26359")
    bank.matches.auto_match()
    stale = bank.adjustments.remove(new_id(), "A", "")
    bank.take(statement(500, (11, -500)))
    with pytest.raises(RefusedError, match="has changed"):
        bank.checker.decide(stale, approve=True)
    number, before = bank.adjustments.remove(new_id(), "A", "Wrong file"), bank.everything()
    assert len(bank.accounts.listed()) == 1
    bank.checker.decide(number, approve=True)
    assert (bank.accounts.listed(), bank.matches.open_lines()) == ([], [])
    assert all(len(rows) == len(before[name]) for name, rows in bank.everything().items())
    assert (bank.take(week), bank.matches.auto_match()) == (1, 1)


def test_every_unmatched_line_and_match_can_be_reached(bank):
    bank.take(statement(0, *((1 + at % 9, 1 + at, f"Charge {at}%") for at in range(120))))
    pages = [bank.matches.open_lines(skip=skip, count=50) for skip in (0, 50, 100)]
    assert len({one.id for page in pages for one in page}) == bank.matches.open_lines_total()[0] == 120
    for wanted in (Filter(text="CHARGE 11%"), Filter(amount_minor=12), Filter(day(3), day(3), "e 11%")):
        assert [one.text for one in bank.matches.open_lines(wanted)] == ["Charge 11%"]
    for one in pages[0][:3]:
        bank.issue(one.id, 9, one.amount_minor)
        assert bank.match([one], [one.id]) == 0
    newest, *older = bank.matches.newest(count=5)
    assert bank.matches.newest(newest.row.number, 5) == older
    assert bank.matches.newest(0, 5, Filter(amount_minor=newest.lines[0].amount_minor)) == [newest]


def test_matches_of_release_0_2_0_survive_and_are_marked_for_review(tmp_path):
    released_file(tmp_path)
    with closing(sqlite3.connect(tmp_path / "console.sqlite")) as db:
        db.executescript("""
            INSERT INTO bank_lines VALUES (3, 'KES', '0100', '2026-01-07', 5, '', 'Cash deposit', 2, 0);
            INSERT INTO bank_lines VALUES (4, 'KES', '0100', '2026-01-07', -5, '', 'Charge', 3, 0);
            INSERT INTO settlements VALUES (2, 'KES', 1, '', '', 0), (3, 'KES', 1, 'wanjiru', 'ok', -5);
            INSERT INTO settled_issues VALUES ('cd', 2, 5);
        """)
    with closing(Records(tmp_path)) as records, closing(SearchIndex(tmp_path, b"key")) as index:
        bank = Desk(records, index)
        bank.issue("cd", 1, 5, "Cash deposit")
        found = bank.matches.newest(count=9, status="review")
        assert [(one.row.rule, one.lines[0].text) for one in found] == [
            ("unapproved", "Charge"), ("loose", "Cash deposit"),
        ]  # fmt: skip
        assert (bank.matches.open_entries(), bank.matches.totals()) == ([], (-5, 2))
        bank.matches.undo(2)
        assert ids(bank.matches.open_entries()) == {"cd"}
