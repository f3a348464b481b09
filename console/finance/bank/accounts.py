"""This module stores the trust account's bank accounts, their statements and the files that they came from.

Nothing is deleted. A removed account keeps its lines under another name, and a batch entry stays beside its parts.
"""

from __future__ import annotations

import hashlib
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import asdict, replace
from datetime import date, timedelta
from functools import cache
from typing import Any

import sqlalchemy as sa

from console.database.columns import among, insert_new, insert_numbered, newest_first, total, upsert
from console.database.engine import AnyRow
from console.database.tables.bank import bank_accounts, bank_files, bank_lines, bank_statements
from console.errors import not_found
from console.finance.bank.matching import Item, distinctive_references
from console.finance.bank.merging import BankAccount, joined, recognised
from console.finance.bank.scope import Scope
from console.finance.bank.statement import TEXT_CHARACTERS_MAX, BankLine, Statement
from console.limits import MATCH_DAYS_MAX
from kibubu_client.bank_references import is_same_account, kind_of_line, normalise
from kibubu_shared.tables.problems import TableError

BANK_ACCOUNTS_MAX = 50  # for each currency
_SAME_LINES_MIN = 3  # two bank accounts may get the same amount on the same day, so fewer equal lines prove nothing
_NUMBER = re.compile(r"[0-9]{5}")
_DAY = timedelta(days=1)

# These queries run for each account and day. Building one takes longer than running it.
_LISTED = (
    sa.select(*bank_accounts.c["name", "first_day", "last_day", "opening_minor", "closing_minor", "closed_day"])
    .filter_by(currency=sa.bindparam("letters"), is_removed=sa.bindparam("removed"))
    .order_by(bank_accounts.c.name)
)
_line, _amount = bank_lines.c, bank_lines.c.amount_minor


def _entries(letters: str | sa.BindParameter[str], name: str | sa.BindParameter[str]) -> sa.ColumnElement[bool]:
    return sa.and_(_line.currency == letters, _line.bank_account == name, _line.entry.is_(None))


_ENTRIES = _entries(sa.bindparam("letters"), sa.bindparam("name"))
_MOVED_AFTER = sa.select(total(_amount)).where(_ENTRIES, _line.day > sa.bindparam("day"))
_TURNOVER = sa.select(
    sa.func.count(), total(sa.case((_amount > 0, _amount))), total(sa.case((_amount < 0, -_amount)))
).where(_ENTRIES, _line.day == sa.bindparam("day"))


class BankAccounts:
    """The bank accounts of one currency."""

    def __init__(self, scope: Scope) -> None:
        self._scope, self._letters = scope, scope.letters

    def listed(self, *, removed: bool = False) -> list[BankAccount]:
        return [BankAccount(*row) for row in self._scope.records.rows(_LISTED, letters=self._letters, removed=removed)]

    def named(self, name: str) -> BankAccount:
        """Return an account that has not been removed. Raises RefusedError."""
        for account in self.listed():
            if account.name == name:
                return account
        raise not_found()

    def balance_minor(self, account: BankAccount, day: date) -> int:
        """Return the balance at the end of a day that lies within the account's statements.

        It is computed back from the closing balance, because most queries are for recent days.
        """
        moved_minor = self._scope.records.scalar(_MOVED_AFTER, letters=self._letters, name=account.name, day=day)
        return account.closing_minor - int(moved_minor)

    def turnover(self, account: BankAccount, day: date) -> tuple[int, int, int]:
        """Return the number of a day's lines, the sum of its credits, and the sum of its debits."""
        rows = self._scope.records.rows(_TURNOVER, letters=self._letters, name=account.name, day=day)
        ((count, in_minor, out_minor),) = rows
        return count, in_minor, out_minor

    def has_whole_day(self, account: BankAccount, day: date) -> bool:
        """Return whether the imported statements fix the balance at the end of the day.

        Two statements join if their balances agree, even if days are missing between them, and money may have left and
        returned on those days. A statement that was imported during its last day may lack that day's later lines.
        """
        ended_ns = self._scope.currency.clock.end_ns(day)
        times = {"day": day, "day_before": day - _DAY, "day_after": day + _DAY, "ended_ns": ended_ns}
        return bool(self._scope.records.scalar(_whole_day_query(), letters=self._letters, name=account.name, **times))

    def files(self, before: int, count: int) -> Sequence[AnyRow]:
        c = bank_files.c
        query = sa.select(c.number, c.name, c.sha256, c.time_ns, c.person).where(c.currency == self._letters)
        return self._scope.records.rows(newest_first(query, before, count))

    # --- importing ----------------------------------------------------------------------------------------------------

    def import_file(self, statements: Sequence[Statement], file_name: str, content: bytes) -> int:
        """Store the file and all of its statements, or nothing. Return the number of new lines. Raises TableError."""
        for statement in statements:
            self._check(statement)
        sha256 = hashlib.sha256(content).hexdigest()
        with self._scope.transaction() as db:
            row = {"currency": self._letters, "sha256": sha256, "name": file_name[:200], "content": content}
            is_new_file = insert_new(db, bank_files, row | self._signature())
            stored = sa.select(bank_files.c.number).filter_by(currency=self._letters, sha256=sha256)
            file = db.execute(stored).scalar_one()
            statements = self._under_known_names(statements)
            # Import outwards from the known period, so that each statement adjoins one that is already stored.
            begins = {one.name: one.first_day for one in self.listed()}
            in_order = sorted(statements, key=lambda one: (one.first_day, one.last_day))
            earlier = [one for one in in_order if one.first_day < begins.get(one.bank_account, date.min)]
            later = [one for one in in_order if one.first_day >= begins.get(one.bank_account, date.min)]
            new = sum(self._import(db, one, file, is_new_file) for one in (*earlier[::-1], *later))
            names = {one.bank_account for one in statements}
            ends = (f"{one.name} {self._scope.money(one.closing_minor)}" for one in self.listed() if one.name in names)
            detail = f"{file_name[:200]}, SHA-256 {sha256}, {new} new lines; {', '.join(ends)}"
            self._scope.record("uploaded", "/trust", detail)
        return new

    def _under_known_names(self, statements: Sequence[Statement]) -> list[Statement]:
        """Give each statement the name that its account had first. The balances must then prove that it is the same."""
        known, names = [one.name for one in self.listed()], {}
        for name in dict.fromkeys(one.bank_account for one in statements):
            same = [name] if name in known else [one for one in known if is_same_account(one, name)]
            if len(same) > 1:
                raise TableError(f"the account {name} may be {' or '.join(same)}: use one of these names")
            known += [] if same else [name]
            names[name] = same[0] if same else name
        return [replace(one, bank_account=names[one.bank_account]) for one in statements]

    def _signature(self) -> dict[str, Any]:
        return {"time_ns": self._scope.time_ns(), "person": self._scope.person}

    def _check(self, statement: Statement) -> None:
        statement.check()
        if statement.currency != self._letters:
            raise TableError(f"the statement is in {statement.currency}, and must be in {self._letters}")
        if (statement.last_day - self._scope.today).days > MATCH_DAYS_MAX:  # banks book a weekend's lines on the Monday
            raise TableError(
                f"the statement ends on {statement.last_day}, which is in the future: are day and month swapped?"
            )

    def _import(self, db: sa.Connection, statement: Statement, file: int, is_new_file: bool) -> int:
        name, digest = statement.bank_account, statement.digest()
        last_complete_day = min(statement.last_complete_day, self._scope.today - _DAY)
        days = {"first_day": statement.first_day, "last_complete_day": last_complete_day}
        seen = {"digest": digest, "currency": self._letters, "bank_account": name}
        new: list[BankLine] = []
        if insert_new(db, bank_statements, seen | days | self._signature()):
            self._check_is_another(db, statement, None if is_new_file else file)
            new = self._merge(db, statement)
        elif is_new_file:  # A later download shows that no more lines were booked.
            db.execute(bank_statements.update().filter_by(digest=digest).values(days))
        new = self._compare(db, statement, new) if len(new) < len(statement.lines) else new
        if plain := [self._row(name, line, file) for line in new if not line.parts]:
            db.execute(bank_lines.insert(), plain)
        for line in (one for one in new if one.parts):
            self._split(db, name, insert_numbered(db, bank_lines, self._row(name, line, file)), line, file)
        self._split_stored(db, statement, file)
        return sum(len(line.parts) or 1 for line in new)

    def _compare(self, db: sa.Connection, statement: Statement, counted: list[BankLine]) -> list[BankLine]:
        """Return the lines to store of an overlapping statement. `counted` has only the right dates and amounts.

        A stored line that could be any of several is replaced, so that a person must match its float again.
        """
        c, grown, new = bank_lines.c, {line[:2] for line in counted}, list[BankLine]()
        name = statement.bank_account
        groups, stored = defaultdict(list), defaultdict[tuple[date, int], dict[int, BankLine]](dict)
        for line in statement.lines:
            groups[line[:2]].append(line)
        for row in db.execute(bank_lines.select().where(_entries(self._letters, name), _within(statement))):
            line = BankLine(row.day, row.amount_minor, row.reference, row.text, bank_reference=row.bank_reference)
            stored[line[:2]][row.number] = line
        for key, lines in groups.items():
            if key not in grown and not _terms(lines):
                continue
            places = recognised(stored[key], lines)
            others = [lines[at] for at in sorted({*range(len(lines))} - {*places.values()})]
            new += others if key in grown else []
            of_day = bank_lines.update().filter_by(currency=self._letters, bank_account=name, day=key[0])
            for number in stored[key]:
                with_parts = of_day.where((c.number == number) | (c.entry == number))
                if key in grown and number not in places:
                    db.execute(with_parts.values(entry=number, is_retired=True))
                elif terms := _terms([lines[places[number]]] if number in places else others):
                    db.execute(with_parts.values(terms))
        return new

    def _merge(self, db: sa.Connection, statement: Statement) -> list[BankLine]:
        name, accounts = statement.bank_account, {one.name: one for one in self.listed()}
        if name in accounts:
            (account, new), closed_day = self._joined(accounts[name], statement), accounts[name].closed_day
            if account.closing_minor != accounts[name].closing_minor and account.closing_minor:
                closed_day = None  # The account has money again, or another amount than was approved.
        else:
            if len(accounts) >= BANK_ACCOUNTS_MAX:
                raise TableError(f"a currency has at most {BANK_ACCOUNTS_MAX} bank accounts")
            ends = statement.first_day, statement.last_day, statement.opening_minor, statement.closing_minor
            account, new, closed_day = BankAccount(name, *ends), statement.lines, None
        upsert(db, bank_accounts, asdict(account) | {"currency": self._letters, "closed_day": closed_day})
        return new

    def _row(self, name: str, line: BankLine, file: int) -> dict[str, Any]:
        return {
            "currency": self._letters, "bank_account": name, "day": line.day, "amount_minor": line.amount_minor,
            "reference": line.reference, "reference_key": normalise(line.reference), "text": line.text, "file": file,
            "bank_reference": line.bank_reference[:TEXT_CHARACTERS_MAX], "is_iso": line.is_iso, "kind": line.kind,
            "value_day": line.value_day,
        }  # fmt: skip

    def _split(self, db: sa.Connection, name: str, entry: int, line: BankLine, file: int) -> None:
        db.execute(bank_lines.update().filter_by(number=entry).values(is_retired=True))
        db.execute(bank_lines.insert(), [self._row(name, part, file) | {"entry": entry} for part in line.parts])

    def _split_stored(self, db: sa.Connection, statement: Statement, file: int) -> None:
        """Split the unused batch entries that an earlier file gave without their parts, if they are unambiguous."""
        counts, name = Counter(line[:2] for line in statement.lines), statement.bank_account
        for line in (one for one in statement.lines if one.parts and counts[one[:2]] == 1):
            alike = bank_lines.select().filter_by(day=line.day, amount_minor=line.amount_minor)
            stored = db.execute(alike.where(_entries(self._letters, name))).all()
            if len(stored) == 1 and not (stored[0].is_retired or stored[0].settlement or stored[0].used_for):
                self._split(db, name, stored[0].number, line, file)

    def _joined(self, account: BankAccount, statement: Statement) -> tuple[BankAccount, list[BankLine]]:
        c = bank_lines.c
        query = sa.select(c.day, c.amount_minor, sa.func.count()).group_by(c.day, c.amount_minor)
        rows = self._scope.records.rows(query.where(_entries(self._letters, account.name), _within(statement)))
        known = Counter({(day, amount_minor): count for day, amount_minor, count in rows})
        moved_minor = self.balance_minor(account, statement.first_day) - account.opening_minor
        return joined(account, known, moved_minor, statement)

    def _check_is_another(self, db: sa.Connection, statement: Statement, earlier_file: int | None) -> None:
        """Raise TableError if the statement repeats another bank account's lines and balances.

        One account under two names, such as its number and its IBAN, would be counted twice. `earlier_file` is the
        statement's file, if that was imported before.
        """
        c, others = bank_lines.c, {one.name: one for one in self.listed()}
        is_new_account = others.pop(statement.bank_account, None) is None
        alike = bank_lines.select().where(
            c.currency == self._letters, c.bank_account.in_(others), c.entry.is_(None), _within(statement),
            among(db, c.amount_minor, {line.amount_minor for line in statement.lines}),
        )  # fmt: skip
        rows = db.execute(alike).all()
        # A nickname cannot be compared with a number, so balances that join are enough to suspect it.
        is_number = bool(_NUMBER.search(statement.bank_account))
        unlike = {name for name in others if is_new_account and bool(_NUMBER.search(name)) != is_number}
        for name in sorted({row.bank_account for row in rows} | unlike):
            try:
                _, new = self._joined(others[name], statement)
            except TableError:
                continue
            same_count, own = len(statement.lines) - len(new), [row for row in rows if row.bank_account == name]
            is_same_file = earlier_file is not None and any(row.file == earlier_file for row in own)
            is_nickname = name in unlike and (same_count or statement.opening_minor or others[name].opening_minor)
            if (
                is_nickname
                or (is_new_account and same_count >= _SAME_LINES_MIN)
                or (same_count and (is_same_file or _identities(own) & _identities(statement.lines)))
            ):
                raise TableError(
                    f"the statement is for {statement.bank_account}, but has the lines and balances of "
                    f"{name}: one account must keep one name"
                )

    # --- closing and removing -----------------------------------------------------------------------------------------

    def set_closed(self, name: str, closed_day: date | None) -> None:
        """Mark an account as closed, or as open for None."""
        with self._scope.transaction() as db:
            account = self.named(name)
            db.execute(self._update(name).values(closed_day=closed_day))
            change = f"closed on {closed_day}" if closed_day else "reopened"
            self._scope.record("changed", "/trust", f"{name} {change}, {self._scope.money(account.closing_minor)}")

    def retire(self, name: str, adjustment: int) -> None:
        """Take an account out of the reconciliation, and free its name and its statements for another import."""
        own, kept_as = {"currency": self._letters, "bank_account": name}, f"{name} #{adjustment}"
        with self._scope.transaction() as db:
            db.execute(bank_lines.update().filter_by(**own).values(bank_account=kept_as, is_retired=True))
            for digest in db.scalars(sa.select(bank_statements.c.digest).filter_by(**own)).all():
                moved = {"digest": digest + adjustment.to_bytes(8), "bank_account": kept_as}
                db.execute(bank_statements.update().filter_by(digest=digest).values(moved))
            db.execute(self._update(name).values(name=kept_as, is_removed=True))

    def _update(self, name: str) -> sa.Update:
        return bank_accounts.update().filter_by(currency=self._letters, name=name)


@cache
def _whole_day_query() -> sa.Executable:
    c, given = bank_statements.c, sa.bindparam
    own = sa.and_(c.currency == given("letters"), c.bank_account == given("name"))
    has_begun, is_imported_later = c.first_day <= given("day"), c.time_ns >= given("ended_ns")
    covers = sa.and_(has_begun, c.last_complete_day >= given("day"))
    # Without stored periods, a day counts if it has lines and a later day has begun.
    has_lines = sa.exists().where(_ENTRIES, _line.day == given("day"), _line.file.is_(None))
    earlier_release = sa.and_(c.first_day.is_(None), is_imported_later, has_lines)
    is_partial = sa.exists().where(own, has_begun, c.last_complete_day == given("day_before"), ~is_imported_later)
    is_continued = sa.exists().where(own, c.first_day == given("day_after"))
    return sa.select(sa.or_(sa.exists().where(own, covers | earlier_release), is_partial & is_continued))


def _within(statement: Statement) -> sa.ColumnElement[bool]:
    return bank_lines.c.day.between(statement.first_day, statement.last_day)


def _terms(lines: Sequence[BankLine]) -> dict[str, Any]:
    """Return the columns that make any of these lines provisional. An earlier format may not have shown them."""
    kind = max((one.kind or kind_of_line(one.text) for one in lines), default="")
    value_day = max((one.value_day for one in lines if one.value_day), default=None)
    return {name: value for name, value in (("kind", kind), ("value_day", value_day)) if value}


def _identities(lines: Iterable[BankLine | sa.Row[Any]]) -> set[tuple[date, int, str]]:
    """Return each distinctive reference of these lines, with its line's day and amount."""
    items = (Item("", one.day, one.amount_minor, one.reference, one.text) for one in lines)
    return {(one.day, one.amount_minor, key) for one in items for key in distinctive_references(one)}
