"""The banks' position is either right or marked as incomplete, and a signed report never changes."""

import random
import sqlite3
from contextlib import closing, suppress

import pytest

from console.errors import RefusedError
from console.finance.balances import BalanceRow, obligation_of
from console.finance.bank import coverage
from console.finance.bank.accounts import BankAccounts
from console.finance.bank.coverage import Obligation, Reports, latest_position, position_on
from console.index.search_index import SearchIndex
from console.limits import STATEMENT_AGE_DAYS_MAX
from console.records import Records
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.vocabulary import AccountKind
from kibubu_shared.tables.problems import TableError
from tests.console.finance.bank.desk import TODAY, Desk, day, statement
from tests.console.finance.bank.test_camt import balance, document, entry, read_camt, stmt

DAYS = 12
INTERIM = "<SubTp><Cd>INTM</Cd></SubTp>"


def summary(position):
    return position.total_minor, [(one.kind, one.account) for one in position.gaps]


def test_a_late_account_is_named_until_it_is_closed(bank):
    bank.take(statement(0, (1, 1_000), (2, -1_000)), statement(0, (2, 1_000), (29, -990), name="B"))
    assert (latest_position(bank.scope).day, summary(latest_position(bank.scope))) == (day(29), (10, [("late", "A")]))
    assert bank.adjustments.close(new_id(), "A", day(2), "") == 0
    assert [summary(position_on(bank.scope, day(number))) for number in (1, 2, 29)] == [(1_000, [])] * 2 + [(10, [])]
    bank.scope.index.as_of_ns = 0
    assert summary(latest_position(bank.scope)) == (10, [("index", "")])
    bank.scope.index.as_of_ns, bank.today = 1 << 62, 30 + STATEMENT_AGE_DAYS_MAX
    assert summary(latest_position(bank.scope)) == (10, [("late", "B")])


def test_an_account_with_a_balance_is_closed_by_two_people_and_then_counts_nothing(bank):
    bank.take(statement(0, (1, 1_000)))
    with pytest.raises(RefusedError, match="still has a balance"):
        bank.adjustments.close(new_id(), "A", day(3), "")
    number = bank.adjustments.close(new_id(), "A", day(3), "Moved to B")
    assert not bank.accounts.named("A").is_closed
    bank.checker.decide(number, approve=True)
    assert summary(position_on(bank.scope, day(2))) == (1_000, [("late", "A")])
    assert (latest_position(bank.scope).day, summary(latest_position(bank.scope))) == (day(TODAY), (0, []))


def test_money_that_moved_to_a_new_bank_is_not_counted_twice(bank):
    bank.take(statement(0, (1, 1_000), days=(1, 5)), statement(1_000, name="B", days=(9, 9)))
    assert summary(position_on(bank.scope, day(5))) == (1_000, [("early", "B")])


def history(draw):
    """Return an account's true movements. Few amounts make equal balances likely. Some accounts end with nothing."""
    first, last = draw.randint(1, 4), draw.choice((DAYS, DAYS, draw.randint(5, 9)))
    moves = [(first, 1_000)]
    moves += [
        (number, draw.choice((5, -5, 300))) for number in range(first, last + 1) for _ in range(draw.randint(0, 2))
    ]
    return moves + ([(last, -sum(minor for _, minor in moves))] if last < DAYS else [])


def download(draw, moves, name, today):
    """Return a statement of some recent days. One that includes today ends at any moment of it."""
    last = draw.randint(max(today - 2, moves[0][0]), today)
    first = draw.randint(max(last - 3, moves[0][0]), last)
    lines = [one for one in moves if first <= one[0] <= last]
    lines = lines[: len(lines) - draw.randint(0, sum(number == today for number, _ in lines))]
    return statement(sum(minor for number, minor in moves if number < first), *lines, name=name, days=(first, last))


def check_random_days(bank, seed):
    """Import random downloads day by day, and compare with plain sums. Return the number of complete figures."""
    draw, complete = random.Random(seed), 0
    truth = {name: history(draw) for name in "ABC"[: draw.randint(1, 3)]}
    for bank.today in range(1, DAYS + 1):
        for name, moves in truth.items():
            for _ in range(draw.randint(0, 3) if moves[0][0] <= bank.today else 0):
                with suppress(TableError):  # A statement that does not join the others is refused.
                    bank.take(download(draw, moves, name, bank.today), content=new_id())
        known = [one.name for one in bank.accounts.listed()]
        for name in known:
            end = truth[name][-1][0]
            if end < bank.today and not sum(minor for _, minor in truth[name]) and draw.random() < 0.4:
                closed_on = max(day(end), bank.accounts.named(name).last_day)
                if number := bank.adjustments.close(new_id(), name, closed_on, "Closed"):
                    bank.checker.decide(number, approve=True)
        past = [position_on(bank.scope, day(draw.randint(1, bank.today))) for _ in range(2)]
        for position in (latest_position(bank.scope), *past):
            if not position.gaps and position.day < day(bank.today):  # Today's figure is shown as provisional.
                true_minor = sum(minor for name in known for at, minor in truth[name] if day(at) <= position.day)
                assert position.total_minor == true_minor, f"seed {seed}, day {bank.today}: {position}"
                complete += 1
    return complete


def check_in_memory(seeds):
    """Yield the result of each seed. Restoring the empty tables is much quicker than migrating a new database."""
    with closing(Records(None)) as records, closing(sqlite3.connect(":memory:")) as empty:
        with records.reading() as db:
            connection = db.connection.driver_connection
        connection.backup(empty)
        for seed in seeds:
            empty.backup(connection)
            with closing(SearchIndex(None, b"key")) as index:
                yield check_random_days(Desk(records, index), seed)


def test_the_position_is_right_or_incomplete_on_both_databases(bank):
    assert check_random_days(bank, 1) > 0


def test_the_position_is_right_or_incomplete_for_random_histories():
    assert sum(check_in_memory(range(25))) > 200


@pytest.mark.parametrize(
    ("owner", "name", "fault"),
    [
        (coverage, "_counts", lambda account, day: True),
        (coverage, "_has_ended", lambda account, day: day > account.last_day),
        (BankAccounts, "has_whole_day", lambda *_: True),
    ],
)
def test_the_property_notices_a_planted_fault(monkeypatch, owner, name, fault):
    monkeypatch.setattr(owner, name, fault)
    with pytest.raises(AssertionError, match=r"seed \d+"):
        sum(check_in_memory(range(25)))


def test_partners_debts_and_unfunded_commission_must_be_covered_too():
    balances = (
        (AccountKind.ISSUANCE, "", -1_000), (AccountKind.LIQUIDITY, "partner-switch", -300),
        (AccountKind.LIQUIDITY, "partner-bank", 200), (AccountKind.AIRTIME, "partner-telco", -50),
        (AccountKind.SUSPENSE, "suspense", 40), (AccountKind.FEE_REVENUE, "", 10),
        (AccountKind.OTHER, "commissions", -17), (AccountKind.OTHER, "sandbox", -9_000),
    )  # fmt: skip
    owed = obligation_of([BalanceRow(kind, 0, "", handle, minor, 0, 0) for kind, handle, minor in balances])
    assert (owed, owed.total_minor) == (Obligation(1_000, 350, 7, 9_000), 1_357)


@pytest.mark.parametrize(("settled", "to_bank", "required"), [(0, 297, 1_007), (297, 0, 710), (300, -3, 710)])
def test_savings_must_be_covered_until_they_are_settled_and_so_must_the_banks_debt(settled, to_bank, required):
    balances = (
        (AccountKind.ISSUANCE, "", settled - 1_000), (AccountKind.SAVINGS, "", 217), (AccountKind.DEBT, "", 90),
        (AccountKind.LOCKED_SAVINGS, "", 100), (AccountKind.SAVINGS, "savings-bank", -20 - settled),
        (AccountKind.OTHER, "withholding-tax", 3), (AccountKind.OTHER, "commissions", -7), (AccountKind.DEBT, "x", -90),
    )  # fmt: skip
    owed = obligation_of([BalanceRow(kind, 0, "", handle, minor, 0, 0) for kind, handle, minor in balances])
    assert (owed.savings_minor, owed.to_savings_bank_minor, owed.total_minor) == (317, to_bank, required)


def test_a_signed_report_stays_and_shows_that_a_later_import_changed_its_day(bank):
    bank.take(statement(100, (8, 5), (9, 5)))
    reports, owed = Reports(bank.scope), Obligation(100, 0, 0)
    first = reports.current(day(9), owed)
    for number, digest, note, cause in (
        (TODAY, first.digest, "x", "has ended"), (9, "other", "x", "have changed"),
        (9, first.digest, "", "Enter a note"),
    ):  # fmt: skip
        with pytest.raises(RefusedError, match=cause):
            reports.sign(day(number), owed, digest, note)
    for _ in range(2):
        reports.sign(day(9), owed, first.digest, "Two deposits are unclaimed")
    bank.checker.decide(bank.match(bank.matches.open_lines(), note="Gifts"), approve=True)
    bank.take(statement(110, (10, 1)))
    (signed,) = reports.signed(day(9))
    assert (signed.report, reports.has_changed(signed)) == (first, False)
    with pytest.raises(RefusedError, match="already been signed"):
        reports.sign(day(9), owed, reports.current(day(9), owed).digest, "Again")
    bank.take(statement(111, (9, -50), (11, 1)))  # with a backdated debit
    assert reports.has_changed(signed)
    reports.sign(day(9), owed, reports.current(day(9), owed).digest, "The bank backdated a debit")
    assert [one.report.surplus_minor for one in reports.signed(day(9))] == [-40, 10]


@pytest.mark.parametrize(("end", "beginning", "more"), [("ITBD", "ITBD", ""), ("CLBD", "OPBD", INTERIM)])
def test_a_day_is_incomplete_until_its_statements_last_page_is_imported(bank, end, beginning, more):
    first = stmt(balance("OPBD", 0, 28), balance(end, 9, 29, more), entry(4, 28), entry(5, 29))
    bank.take(*read_camt(document(first).encode()))
    assert summary(position_on(bank.scope, day(28))) == (400, [])
    assert summary(latest_position(bank.scope)) == (900, [("missing", "0123456")])
    last = stmt(balance(beginning, 9, 29, more), balance("CLBD", 1, 29), entry(8, 29, side="DBIT"))
    bank.take(*read_camt(document(last).encode()))
    assert summary(latest_position(bank.scope)) == (100, [])
