"""Matches the bank's lines with the ledger's issues of e-money. A settlement ties some of each together; what is in
none is the list that people work off. Their sums may differ only with a note, and the difference is shown."""

from __future__ import annotations

import json
import sqlite3
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import date, timedelta
from typing import NamedTuple

from cluster.money import currency_named, money
from console.finance.bank.statement import Statement
from console.index.file import IndexFile
from console.index.names import words_of
from console.limits import MATCH_DAYS_MAX
from console.records import Records
from console.web.languages import N_
from console.web.refusals import RefusedError
from kibubu_tables.problems import TableError

EPOCH = date(1970, 1, 1)
_REFERENCE_LETTERS_MIN = 4
_READ_S_MAX = 20.0


class Item(NamedTuple):
    """Of either side."""

    id: str
    day: date
    amount_minor: int
    reference: str
    text: str


@dataclass(frozen=True, slots=True)
class BankAccount:
    name: str
    first_day: date
    last_day: date
    opening_minor: int
    closing_minor: int


class Reconciliation:
    """Of one currency."""

    def __init__(self, records: Records, index: IndexFile, currency: str, time_ns: Callable[[], int]) -> None:
        self._records, self._index, self._currency, self._time_ns = records, index, currency, time_ns

    def take_in(self, statements: Sequence[Statement], person: str) -> int:
        """All or none. Returns how many lines were new. Raises TableError."""
        new = 0
        with self._records.open() as db:
            for statement in statements:
                statement.check()
                own = (statement.currency, statement.bank_account)
                rows = [(key, *own, str(line.day), *line[1:]) for key, line in statement.identified()]
                new += db.executemany(
                    "INSERT OR IGNORE INTO bank_lines VALUES (?, ?, ?, ?, ?, ?, ?, NULL)", rows
                ).rowcount
                days, ends = (
                    (str(statement.last_day), str(statement.first_day)),
                    (statement.opening_minor, statement.closing_minor),
                )
                db.execute("REPLACE INTO bank_statements VALUES (?, ?, ?, ?, ?, ?, ?)", (*own, *days, *ends, person))
            for account in self.accounts():
                reached_minor = self.balance_minor(account, account.last_day)
                if reached_minor != account.closing_minor:
                    missing = money(self._currency, account.closing_minor - reached_minor)
                    raise TableError(
                        f"it does not join the statements of {account.name} that are here: {missing} is not accounted "
                        "for. Is a statement missing between them, or does one begin in the middle of a day?"
                    )
        return new

    def accounts(self) -> list[BankAccount]:
        by_name = defaultdict(list)
        with self._records.open() as db:
            for row in db.execute("SELECT * FROM bank_statements WHERE currency = ? ORDER BY rowid", (self._currency,)):
                by_name[row["bank_account"]].append(row)
        found = []
        for name, rows in sorted(by_name.items()):
            first, last = min(rows, key=lambda row: row["first_day"]), max(rows[::-1], key=lambda row: row["last_day"])
            days = date.fromisoformat(first["first_day"]), date.fromisoformat(last["last_day"])
            found.append(BankAccount(name, *days, first["opening_minor"], last["closing_minor"]))
        return found

    def balance_minor(self, account: BankAccount, day: date) -> int:
        """At the end of that day."""
        asked = (
            "SELECT coalesce(sum(amount_minor), 0) FROM bank_lines WHERE currency = ? AND bank_account = ? AND day <= ?"
        )
        with self._records.open() as db:
            return account.opening_minor + int(
                db.execute(asked, (self._currency, account.name, str(day))).fetchone()[0]
            )

    def open_lines(self) -> list[Item]:
        asked = "SELECT * FROM bank_lines WHERE currency = ? AND settlement IS NULL ORDER BY day, rowid"
        with self._records.open() as db:
            return [_line(row) for row in db.execute(asked, (self._currency,))]

    def open_issues(self) -> list[Item]:
        """From a few days before the first statement on."""
        first_day = min((one.first_day for one in self.accounts()), default=None)
        if first_day is None:
            return []
        asked = """SELECT id, day, amount_minor, text, coalesce(name || ' ' || handle, '') FROM issues
            LEFT JOIN accounts ON number = account WHERE issues.ledger = ? AND day >= ?
            AND id NOT IN (SELECT id FROM records.settled_issues) ORDER BY day, issues.rowid"""
        wanted = (currency_named(self._currency).number, (first_day - EPOCH).days - MATCH_DAYS_MAX)
        with self._index.reading(_READ_S_MAX, beside=self._records.path) as db:
            return [Item(key, EPOCH + timedelta(days=day), *rest) for key, day, *rest in db.execute(asked, wanted)]

    def match(self) -> int:
        """What is beyond doubt; returns how many pairs."""
        with self._records.open():
            pairs = matches(self.open_lines(), self.open_issues())
            for line, issue in pairs:
                self._write([line], [issue], "", "")
        return len(pairs)

    def settle(self, line_ids: set[str], issue_ids: set[str], person: str, note: str) -> None:
        with self._records.open():
            lines = [one for one in self.open_lines() if one.id in line_ids]
            issues = [one for one in self.open_issues() if one.id in issue_ids]
            if not line_ids and not issue_ids:
                raise RefusedError(N_("Tick what belongs together."))
            if len(lines) + len(issues) != len(line_ids) + len(issue_ids):
                raise RefusedError(N_("Some of this is settled already. Nothing was changed."))
            if _difference_minor(lines, issues) and not note:
                difference = money(self._currency, _difference_minor(lines, issues))
                raise RefusedError(N_("The two sides differ by {amount}. Say why."), field="note", amount=difference)
            self._write(lines, issues, person, note)

    def _write(self, lines: Sequence[Item], issues: Sequence[Item], person: str, note: str) -> None:
        with self._records.open() as db:
            row = (self._currency, self._time_ns(), person, note, _difference_minor(lines, issues))
            number = db.execute("INSERT INTO settlements VALUES (NULL, ?, ?, ?, ?, ?)", row).lastrowid
            ids = json.dumps([one.id for one in lines])
            db.execute(
                "UPDATE bank_lines SET settlement = ? WHERE id IN (SELECT value FROM json_each(?))", (number, ids)
            )
            db.executemany("INSERT INTO settled_issues VALUES (?, ?)", [(one.id, number) for one in issues])

    def reopen(self, number: int) -> None:
        with self._records.open() as db:
            if db.execute(
                "DELETE FROM settlements WHERE number = ? AND currency = ?", (number, self._currency)
            ).rowcount:
                db.execute(
                    "UPDATE bank_lines SET settlement = NULL WHERE currency = ? AND settlement = ?",
                    (self._currency, number),
                )
                db.execute("DELETE FROM settled_issues WHERE settlement = ?", (number,))

    def settlements(self, count: int) -> tuple[list[sqlite3.Row], int]:
        """The newest, each with the sum of the bank's side; and the sum of all differences."""
        newest = """SELECT *, (SELECT coalesce(sum(amount_minor), 0) FROM bank_lines
            WHERE currency = s.currency AND settlement = s.number) AS bank_minor
            FROM settlements s WHERE currency = ? ORDER BY number DESC LIMIT ?"""
        total = "SELECT coalesce(sum(difference_minor), 0) FROM settlements WHERE currency = ?"
        with self._records.open() as db:
            return db.execute(newest, (self._currency, count)).fetchall(), db.execute(
                total, (self._currency,)
            ).fetchone()[0]


def _line(row: sqlite3.Row) -> Item:
    return Item(row["id"], date.fromisoformat(row["day"]), row["amount_minor"], row["reference"], row["text"])


def _difference_minor(lines: Sequence[Item], issues: Sequence[Item]) -> int:
    return sum(one.amount_minor for one in lines) - sum(one.amount_minor for one in issues)


def matches(lines: Sequence[Item], issues: Sequence[Item]) -> list[tuple[Item, Item]]:
    """Pairs of the same amount: first where the bank's words have the issue's reference, then where the issue has no
    reference and the days are near. Only where neither has another candidate."""
    by_reference = defaultdict(list)
    for issue in issues:
        by_reference[issue.amount_minor, "".join(words_of(issue.reference))].append(issue)
    named = [
        (line, issue) for line in lines for key in _keys_of(line)
        for issue in by_reference.get((line.amount_minor, key), ())[:2]
    ]  # fmt: skip
    taken = {one.id for pair in named for one in pair}
    by_day = defaultdict(list)
    for issue in (one for one in issues if not one.reference):
        by_day[issue.amount_minor, issue.day.toordinal()].append(issue)
    near = [
        (line, issue) for line in lines if line.id not in taken
        for days in range(-MATCH_DAYS_MAX, MATCH_DAYS_MAX + 1)
        for issue in by_day.get((line.amount_minor, line.day.toordinal() + days), ())[:2]
    ]  # fmt: skip
    return _only_ones(named) + _only_ones(near)


def _keys_of(line: Item) -> set[str]:
    """Every row of its words that is long enough for a reference: FT 2635-9 may be written FT26359."""
    words = words_of(f"{line.reference} {line.text}")
    rows = ("".join(words[first : first + count]) for count in range(1, 7) for first in range(len(words)))
    return {row for row in rows if len(row) >= _REFERENCE_LETTERS_MIN}


def _only_ones(pairs: list[tuple[Item, Item]]) -> list[tuple[Item, Item]]:
    counts: dict[str, int] = defaultdict(int)
    for line, issue in pairs:
        counts[line.id] += 1
        counts[issue.id] += 1
    return [(line, issue) for line, issue in pairs if counts[line.id] == counts[issue.id] == 1]
