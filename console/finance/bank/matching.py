"""This module reconciles bank statement lines with the ledger's issues of e-money.

A match, which is stored as a "settlement", links some lines with some issues. Staff work through the unmatched items.
The two sides of a match may differ only with a note, and the difference is shown.
"""

from __future__ import annotations

import re
import sqlite3
import unicodedata
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from datetime import date, timedelta
from itertools import accumulate
from typing import NamedTuple

import sqlalchemy as sa

from console.errors import RefusedError
from console.finance.bank.merging import BankAccount, joined
from console.finance.bank.statement import BankLine, Statement
from console.index.search_index import SearchIndex
from console.languages import N_
from console.limits import MATCH_DAYS_MAX
from console.records import Records
from kibubu_admin.money import money
from kibubu_client.currencies import currency_of
from kibubu_tables.problems import TableError

EPOCH = date(1970, 1, 1)
BANK_ACCOUNTS_MAX = 50  # for each currency
_REFERENCE_LETTERS_MIN = 4
_REFERENCE_WORDS_MAX = 8
_SAME_LINES_MIN = 3  # two bank accounts may get the same amount on the same day, so fewer equal lines prove nothing
_READ_S_MAX = 20.0
_WORD = re.compile(r"[^\W_]+")
_ACCENT = re.compile("[\u0300-\u036f]")


class Item(NamedTuple):
    """A bank line or an issue of e-money."""

    id: str
    day: date
    amount_minor: int
    reference: str
    text: str


class Reconciliation:
    """The bank statements and matches of one currency."""

    def __init__(self, records: Records, index: SearchIndex, currency: str, time_ns: Callable[[], int]) -> None:
        self._records, self._index, self._currency, self._time_ns = records, index, currency, time_ns

    def take_in(self, statements: Sequence[Statement], person: str) -> int:
        """Import all of the statements or none, and return how many lines were new. Raises TableError."""
        today = currency_of(self._currency).clock.date_of(self._time_ns())
        for statement in statements:
            statement.check()
            if statement.currency != self._currency:
                raise TableError(f"the statement is in {statement.currency}, and must be in {self._currency}")
            if (statement.last_day - today).days > MATCH_DAYS_MAX:  # banks book a weekend's lines on the Monday
                raise TableError(
                    f"the statement ends on {statement.last_day}, which is in the future: are day and month swapped?"
                )
        with self._records.open() as db:
            # Import outwards from the known period, so that each statement adjoins one that is already stored.
            begins = {one.name: one.first_day for one in self.accounts()}
            in_order = sorted(statements, key=lambda one: (one.first_day, one.last_day))
            earlier = [one for one in in_order if one.first_day < begins.get(one.bank_account, date.min)]
            later = [one for one in in_order if one.first_day >= begins.get(one.bank_account, date.min)]
            return sum(self._take_in(db, one, person) for one in (*earlier[::-1], *later))

    def _take_in(self, db: sqlite3.Connection, statement: Statement, person: str) -> int:
        seen = (statement.digest(), self._currency, statement.bank_account, self._time_ns(), person)
        if not db.execute("INSERT OR IGNORE INTO bank_statements VALUES (?, ?, ?, ?, ?)", seen).rowcount:
            return 0
        name, accounts = statement.bank_account, {one.name: one for one in self.accounts()}
        if name in accounts:
            account, new = self._joined(db, accounts[name], statement)
        else:
            self._check_is_another(db, list(accounts.values()), statement)
            ends = statement.first_day, statement.last_day, statement.opening_minor, statement.closing_minor
            account, new = BankAccount(name, *ends), statement.lines
        db.execute(
            "REPLACE INTO bank_accounts VALUES (?, ?, ?, ?, ?, ?)",
            (self._currency, name, str(account.first_day), str(account.last_day), account.opening_minor,
             account.closing_minor),
        )  # fmt: skip
        rows = ((self._currency, name, str(line.day), *line[1:4]) for line in new)
        db.executemany("INSERT INTO bank_lines VALUES (NULL, ?, ?, ?, ?, ?, ?, NULL, 0)", rows)
        return len(new)

    def _joined(
        self, db: sqlite3.Connection, account: BankAccount, statement: Statement
    ) -> tuple[BankAccount, list[BankLine]]:
        asked = """SELECT day, amount_minor, count(*) FROM bank_lines
            WHERE currency = ? AND bank_account = ? AND day BETWEEN ? AND ? GROUP BY day, amount_minor"""
        rows = db.execute(asked, (self._currency, account.name, str(statement.first_day), str(statement.last_day)))
        known = Counter({(date.fromisoformat(day), amount_minor): count for day, amount_minor, count in rows})
        moved_minor = self.balance_minor(account, statement.first_day) - account.opening_minor
        return joined(account, known, moved_minor, statement)

    def _check_is_another(self, db: sqlite3.Connection, accounts: list[BankAccount], statement: Statement) -> None:
        """Raise TableError if a new bank account duplicates a known one.

        One account under two names, such as its number and its IBAN, would be counted twice.
        """
        if len(accounts) >= BANK_ACCOUNTS_MAX:
            raise TableError(f"a currency has at most {BANK_ACCOUNTS_MAX} bank accounts")
        for account in accounts:
            try:
                _, new = self._joined(db, account, statement)
            except TableError:
                continue
            if len(statement.lines) - len(new) >= _SAME_LINES_MIN:
                raise TableError(
                    f"the statement is for {statement.bank_account}, but has the lines and balances of "
                    f"{account.name}: one account must keep one name"
                )

    def remove(self, name: str) -> None:
        """Remove a bank account and its statements, such as after a wrong import. Its matches are undone."""
        own, of_it = (self._currency, name), "WHERE currency = ? AND bank_account = ?"
        with self._records.open() as db:
            settled = f"SELECT DISTINCT settlement FROM bank_lines {of_it} AND settlement IS NOT NULL"
            for (number,) in db.execute(settled, own).fetchall():
                self.reopen(number)
            db.execute(f"DELETE FROM bank_lines {of_it}", own)
            db.execute(f"DELETE FROM bank_statements {of_it}", own)
            db.execute("DELETE FROM bank_accounts WHERE currency = ? AND name = ?", own)

    def accounts(self) -> list[BankAccount]:
        with self._records.open() as db:
            rows = db.execute("SELECT * FROM bank_accounts WHERE currency = ? ORDER BY name", (self._currency,))
            return [
                BankAccount(name, date.fromisoformat(first_day), date.fromisoformat(last_day), *ends)
                for _, name, first_day, last_day, *ends in rows
            ]

    def balance_minor(self, account: BankAccount, day: date) -> int:
        """Return the balance at the end of a day.

        It is computed back from the closing balance, because most queries are for recent days.
        """
        asked = "SELECT sum(amount_minor) FROM bank_lines WHERE currency = ? AND bank_account = ? AND day > ?"
        with self._records.open() as db:
            (later_minor,) = db.execute(asked, (self._currency, account.name, str(day))).fetchone()
        return account.closing_minor - int(later_minor or 0)

    def open_lines(self) -> list[Item]:
        asked = "SELECT * FROM bank_lines WHERE currency = ? AND settlement IS NULL ORDER BY day, number"
        with self._records.open() as db:
            return [_line(row) for row in db.execute(asked, (self._currency,))]

    def open_issues(self) -> list[Item]:
        """Return the unmatched issues, starting a few days before the first statement.

        A day's interest is one issue. If it grows after it was matched, the remainder is unmatched.
        """
        first_day = min((one.first_day for one in self.accounts()), default=None)
        if first_day is None:
            return []
        with self._records.open() as db:
            settled = dict(db.execute("SELECT id, sum(amount_minor) FROM settled_issues GROUP BY id").fetchall())
        asked = sa.text("""SELECT id, day, amount_minor, text, coalesce(name || ' ' || handle, '')
            FROM issues LEFT JOIN accounts ON number = account
            WHERE issues.ledger = :ledger AND day >= :day ORDER BY day, place""")
        wanted = {"ledger": currency_of(self._currency).number, "day": (first_day - EPOCH).days - MATCH_DAYS_MAX}
        with self._index.reading(_READ_S_MAX) as index:
            return [
                Item(key, EPOCH + timedelta(days=day), open_minor, *rest)
                for key, day, amount_minor, *rest in index.execute(asked, wanted)
                if (open_minor := amount_minor - settled.get(key, 0))
            ]

    def match(self) -> int:
        """Match the unambiguous pairs, except lines that a user has unmatched, and return the number of pairs."""
        with self._records.open() as db:
            asked = "SELECT number FROM bank_lines WHERE currency = ? AND settlement IS NULL AND was_reopened"
            reopened = {str(number) for (number,) in db.execute(asked, (self._currency,))}
            pairs = [pair for pair in matches(self.open_lines(), self.open_issues()) if pair[0].id not in reopened]
            for line, issue in pairs:
                self._write([line], [issue], "", "")
        return len(pairs)

    def settle(self, line_ids: set[str], issue_ids: set[str], person: str, note: str) -> None:
        with self._records.open():
            lines = [one for one in self.open_lines() if one.id in line_ids]
            issues = [one for one in self.open_issues() if one.id in issue_ids]
            if not line_ids and not issue_ids:
                raise RefusedError(N_("Select the items to match."))
            if len(lines) + len(issues) != len(line_ids) + len(issue_ids):
                raise RefusedError(N_("Some of these items are already matched. Nothing was changed."))
            if _difference_minor(lines, issues) and not note:
                difference = money(self._currency, _difference_minor(lines, issues))
                raise RefusedError(
                    N_("The selected items differ by {amount}. Enter a note that explains the difference."),
                    field="note",
                    amount=difference,
                )
            self._write(lines, issues, person, note)

    def _write(self, lines: Sequence[Item], issues: Sequence[Item], person: str, note: str) -> None:
        with self._records.open() as db:
            row = (self._currency, self._time_ns(), person, note, _difference_minor(lines, issues))
            number = db.execute("INSERT INTO settlements VALUES (NULL, ?, ?, ?, ?, ?)", row).lastrowid
            settled = [(number, int(one.id)) for one in lines]
            db.executemany("UPDATE bank_lines SET settlement = ? WHERE number = ?", settled)
            amounts = [(one.id, number, one.amount_minor) for one in issues]
            db.executemany("INSERT INTO settled_issues VALUES (?, ?, ?)", amounts)

    def reopen(self, number: int) -> None:
        with self._records.open() as db:
            if db.execute(
                "DELETE FROM settlements WHERE number = ? AND currency = ?", (number, self._currency)
            ).rowcount:
                db.execute(
                    "UPDATE bank_lines SET settlement = NULL, was_reopened = 1 WHERE currency = ? AND settlement = ?",
                    (self._currency, number),
                )
                db.execute("DELETE FROM settled_issues WHERE settlement = ?", (number,))

    def settlements(self, count: int) -> tuple[list[sqlite3.Row], int]:
        """Return the newest matches, each with the sum of its bank lines, and the sum of all matches' differences."""
        newest = """SELECT *, (SELECT coalesce(sum(amount_minor), 0) FROM bank_lines
            WHERE currency = s.currency AND settlement = s.number) AS bank_minor
            FROM settlements s WHERE currency = ? ORDER BY number DESC LIMIT ?"""
        total = "SELECT coalesce(sum(difference_minor), 0) FROM settlements WHERE currency = ?"
        with self._records.open() as db:
            return db.execute(newest, (self._currency, count)).fetchall(), db.execute(
                total, (self._currency,)
            ).fetchone()[0]


def _line(row: sqlite3.Row) -> Item:
    return Item(str(row["number"]), date.fromisoformat(row["day"]), row["amount_minor"], row["reference"], row["text"])


def _difference_minor(lines: Sequence[Item], issues: Sequence[Item]) -> int:
    return sum(one.amount_minor for one in lines) - sum(one.amount_minor for one in issues)


def matches(lines: Sequence[Item], issues: Sequence[Item]) -> list[tuple[Item, Item]]:
    """Return unambiguous pairs of equal amount.

    A line matches an issue whose reference it contains, or else an issue without a reference on a nearby day. Neither
    may have another candidate.
    """
    by_reference = defaultdict(list)
    for issue in issues:
        by_reference[issue.amount_minor, "".join(_words_of(issue.reference))].append(issue)
    amounts_minor = {amount_minor for amount_minor, key in by_reference if key}
    named = [
        (line, issue) for line in lines if line.amount_minor in amounts_minor for key in _keys_of(line)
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
    """Return every run of the line's words that is long enough for a reference, joined: FT 2635-9 may mean FT26359."""
    words = _words_of(f"{line.reference} {line.text}")
    rows = (row for first in range(len(words)) for row in accumulate(words[first : first + _REFERENCE_WORDS_MAX]))
    return {row for row in rows if len(row) >= _REFERENCE_LETTERS_MIN}


def _words_of(text: str) -> list[str]:
    """Return the normalised words.

    Banks put any punctuation between words, as in REF:FT26359|ACME, and drop accents.
    """
    return _WORD.findall(_ACCENT.sub("", unicodedata.normalize("NFKD", text)).casefold())


def _only_ones(pairs: list[tuple[Item, Item]]) -> list[tuple[Item, Item]]:
    counts: dict[str, int] = defaultdict(int)
    for line, issue in pairs:
        counts[line.id] += 1
        counts[issue.id] += 1
    return [(line, issue) for line, issue in pairs if counts[line.id] == counts[issue.id] == 1]
