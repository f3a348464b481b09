"""This module stores the matches between bank lines and the ledger's entries, and finds what is still unmatched.

A match is stored as a "settlement". An undone match is kept, with both of its sides.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import date
from typing import Any

import sqlalchemy as sa

from console.database.columns import among, insert_numbered, newest_first, total
from console.database.tables.bank import bank_lines, settled_issues, settled_lines, settlements
from console.errors import RefusedError, not_found
from console.finance.bank import matching
from console.finance.bank.accounts import BankAccounts
from console.finance.bank.matching import Item
from console.finance.bank.scope import Scope
from console.index.queries import named_issues
from console.index.tables import issues
from console.languages import N_
from console.limits import MATCH_DAYS_MAX
from kibubu_client.country_clock import date_of_day, day_of_date

RULES = {  # how a match was made, and its tone
    "reference": (N_("Auto-matched"), "good"),
    "float": (N_("Float from a bank line"), "good"),
    "manual": (N_("Manual match"), ""),
    "write_off": (N_("Write-off"), "wait"),
    "loose": (N_("Earlier loose match"), "bad"),
    "unapproved": (N_("Earlier write-off without approval"), "bad"),
}
TO_REVIEW = ("loose", "unapproved")  # made by release 0.2.0
_READ_S_MAX = 20.0
_KEYS_MAX = 5_000  # in one query
_IS_ACTIVE = settlements.c.undone_ns.is_(None)


@dataclass(frozen=True, slots=True)
class Filter:
    """Which items or matches a list shows. `text` is a part of a reference, a description or a name."""

    first_day: date = date(2000, 1, 1)
    last_day: date = date(2200, 12, 31)
    text: str = ""
    amount_minor: int = 0  # of either sign

    def of_lines(self) -> sa.ColumnElement[bool]:
        c = bank_lines.c
        has_text = c.reference.icontains(self.text, autoescape=True) | c.text.icontains(self.text, autoescape=True)
        return sa.and_(
            c.day.between(self.first_day, self.last_day),
            has_text if self.text else sa.true(),
            c.amount_minor.in_((self.amount_minor, -self.amount_minor)) if self.amount_minor else sa.true(),
        )

    def admits(self, item: Item) -> bool:
        return (
            self.first_day <= item.day <= self.last_day
            and self.text.casefold() in f"{item.reference} {item.text}".casefold()
            and self.amount_minor in (0, abs(item.amount_minor))
        )


EVERYTHING = Filter()


@dataclass(frozen=True, slots=True)
class BankMatch:
    row: sa.Row[Any]  # of `settlements`
    lines: list[Item]
    entries: list[Item]


class Matches:
    """The matches and the unmatched items of one currency."""

    def __init__(self, scope: Scope) -> None:
        self._scope, self._records, c = scope, scope.records, bank_lines.c
        self._is_open = sa.and_(c.currency == scope.letters, c.settlement.is_(None), ~c.is_retired)

    def open_lines(self, wanted: Filter = EVERYTHING, *, skip: int = 0, count: int | None = None) -> list[Item]:
        """Return the unmatched bank lines, newest first."""
        return self._lines(self._is_open & wanted.of_lines(), skip, count)

    def open_lines_total(self, wanted: Filter = EVERYTHING) -> tuple[int, int]:
        """Return the number and the sum of the unmatched bank lines."""
        query = sa.select(sa.func.count(), total(bank_lines.c.amount_minor)).where(self._is_open, wanted.of_lines())
        ((count, sum_minor),) = self._records.rows(query)
        return count, sum_minor

    def not_debited(self, entries: Sequence[Item]) -> list[int]:
        """Return the amounts of the redemptions among unmatched entries that no equal line or issue accounts for."""
        amounts = Counter(one.amount_minor for one in entries if one.amount_minor < 0)
        amounts -= Counter(-one.amount_minor for one in entries)
        with self._records.reading() as db:
            is_equal = among(db, bank_lines.c.amount_minor, {*amounts})
            amounts -= Counter(db.scalars(sa.select(bank_lines.c.amount_minor).where(self._is_open, is_equal)))
        return [*amounts.elements()]

    def _lines(self, condition: sa.ColumnElement[bool], skip: int = 0, count: int | None = None) -> list[Item]:
        query = bank_lines.select().where(condition).order_by(bank_lines.c.day.desc(), bank_lines.c.number.desc())
        return [line_of(row) for row in self._records.rows(query.offset(skip).limit(count))]

    def open_entries(self) -> list[Item]:
        """Return the unmatched ledger entries, newest first, starting a few days before the first statement.

        A day's interest is one entry. If it grows after it was matched, the remainder is unmatched.
        """
        first_day = min((one.first_day for one in BankAccounts(self._scope).listed()), default=None)
        if first_day is None:
            return []
        in_ledger, matched = self._day_totals(day_of_date(first_day) - MATCH_DAYS_MAX)
        # Only the days whose entries are not all matched have to be read.
        found = self._entries(issues.c.day, [day for day, _, _ in in_ledger - matched])
        matched_minor = dict[str, int]()
        with self._records.reading() as db:
            for ids in _in_parts([one.id for one in found]):
                query = self._settled(settled_issues.c.id, total(settled_issues.c.amount_minor))
                rows = db.execute(query.where(settled_issues.c.id.in_(ids)).group_by(settled_issues.c.id))
                matched_minor.update((key, minor) for key, minor in rows)
        left = (one._replace(amount_minor=one.amount_minor - matched_minor.get(one.id, 0)) for one in found)
        return sorted((one for one in left if one.amount_minor), key=lambda one: (one.day, one.id), reverse=True)

    def _day_totals(self, first_day: int) -> tuple[set[tuple[Any, ...]], set[tuple[Any, ...]]]:
        """Return each day with the number and the sum of its entries: those in the ledger, and those in matches."""
        query = sa.select(issues.c.day, sa.func.count(), total(issues.c.amount_minor)).group_by(issues.c.day)
        with self._scope.index.reading(_READ_S_MAX) as db:
            rows = db.execute(query.where(issues.c.ledger == self._scope.currency.number, issues.c.day >= first_day))
            in_ledger = set(map(tuple, rows))
        c = settled_issues.c
        matched = self._settled(c.day, sa.func.count(c.id.distinct()), total(c.amount_minor)).group_by(c.day)
        return in_ledger, set(map(tuple, self._records.rows(matched)))

    def _settled(self, *columns: sa.ColumnElement[Any]) -> sa.Select[*tuple[Any, ...]]:
        both = settled_issues.join(settlements, settlements.c.number == settled_issues.c.settlement)
        return sa.select(*columns).select_from(both).where(settlements.c.currency == self._scope.letters, _IS_ACTIVE)

    def _entries(self, column: sa.ColumnElement[Any], keys: Sequence[object]) -> list[Item]:
        """Return the ledger's entries that have one of these keys in a column of `issues`."""
        found = list[Item]()
        for part in _in_parts(keys):
            with self._scope.index.reading(_READ_S_MAX) as db:
                for one in db.execute(named_issues(self._scope.currency.number).where(column.in_(part))):
                    other_account = f"{one.name or ''} {one.handle or ''}".strip()
                    found.append(Item(one.id, date_of_day(one.day), one.amount_minor, one.text, other_account))
        return found

    # --- matching and undoing -----------------------------------------------------------------------------------------

    def auto_match(self) -> int:
        """Match the certain pairs, except lines whose match a user has undone. Return the number of pairs."""
        self._undo_void()
        count = self.match_requested_float()  # Its audit entry would lock the log during the search for pairs.
        with self._scope.transaction() as db:
            undone = set(db.scalars(sa.select(bank_lines.c.number).where(self._is_open, bank_lines.c.was_reopened)))
            pairs = matching.matches(self.open_lines(), self.open_entries())
            return count + self._write_pairs([one for one in pairs if int(one[0].id) not in undone], "reference")

    def _undo_void(self) -> None:
        """Undo the matches of replaced lines, and those of entries that a restored ledger no longer has."""
        c, is_fresh = settled_issues.c, not self._scope.is_index_behind(self._scope.today)
        replaced = sa.select(bank_lines.c.settlement).filter_by(currency=self._scope.letters, is_retired=True)
        with self._scope.transaction() as db:
            void = dict.fromkeys(db.scalars(replaced), "its bank line could be one of several")
            in_ledger, matched = self._day_totals(0)
            first_day = min(in_ledger)[0] if is_fresh and in_ledger else math.inf  # The index may begin later.
            for day in (day for day, _, _ in matched - in_ledger if (day or 0) >= first_day):
                present = {one.id for one in self._entries(issues.c.day, [day])}
                rows = db.execute(self._settled(c.id, c.settlement).where(c.day == day))
                void |= {number: "the ledger no longer has its entry" for key, number in rows if key not in present}
            for number in filter(None, void):
                self.undo(number, void[number])

    def match_requested_float(self) -> int:
        """Match the lines from which float was requested, once the search index has that float."""
        requested = sa.and_(self._is_open, bank_lines.c.used_for != "", ~bank_lines.c.was_reopened)
        if not self._lines(requested, count=1):
            return 0
        with self._scope.transaction():
            return self._write_pairs(matching.linked(self._lines(requested), self.open_entries()), "float")

    def _write_pairs(self, pairs: Sequence[matching.Pair], rule: str) -> int:
        numbers = [self.write([line], [entry], rule) for line, entry in pairs]
        if pairs:
            amount = self._scope.money(sum(line.amount_minor for line, _ in pairs))
            detail = f"automatically: matches {numbers[0]} to {numbers[-1]}, together {amount}"
            self._scope.record("settled", "/trust/matches", detail)
        return len(pairs)

    def selected(self, line_ids: Collection[str], entry_ids: Collection[str]) -> tuple[list[Item], list[Item]]:
        """Return the unmatched items with these IDs. Raises RefusedError if one is missing."""
        if not line_ids and not entry_ids:
            raise RefusedError(N_("Select the items to match."))
        numbers = [int(one) for one in line_ids if one.isascii() and one.isdigit() and len(one) < 19]
        lines = self._lines(self._is_open & bank_lines.c.number.in_(numbers))
        entries = [one for one in self.open_entries() if one.id in entry_ids] if entry_ids else []
        if len(lines) + len(entries) != len(line_ids) + len(entry_ids):
            raise RefusedError(N_("Some of these items are already matched. Nothing was changed."))
        return lines, entries

    def write(
        self,
        lines: Sequence[Item],
        entries: Sequence[Item],
        rule: str,
        person: str = "",
        note: str = "",
        checker: str = "",
    ) -> int:
        """Store a match of items that the caller's transaction has found unmatched, and return its number."""
        row = {
            "currency": self._scope.letters, "time_ns": self._scope.time_ns(), "person": person, "note": note,
            "difference_minor": sum_minor(lines) - sum_minor(entries), "rule": rule, "checker": checker,
        }  # fmt: skip
        with self._scope.transaction() as db:
            number = insert_numbered(db, settlements, row)
            if numbers := [int(one.id) for one in lines]:
                db.execute(bank_lines.update().where(bank_lines.c.number.in_(numbers)).values(settlement=number))
                db.execute(settled_lines.insert(), [{"settlement": number, "line": one} for one in numbers])
            if entries:
                rows = [
                    {"id": one.id, "amount_minor": one.amount_minor, "day": day_of_date(one.day)} for one in entries
                ]
                db.execute(settled_issues.insert().values(settlement=number), rows)
            if person:
                self._record("settled", number, lines, entries, note)
        return number

    def _record(self, action: str, number: int, lines: Sequence[Item], entries: Sequence[Item], note: str) -> None:
        bank, ledger = self._scope.money(sum_minor(lines)), self._scope.money(sum_minor(entries))
        detail = f"bank {bank}, ledger {ledger}" + (f": {note}" if note else "")
        self._scope.record(action, f"/trust/matches/{number}", detail)

    def undo(self, number: int, reason: str = "") -> None:
        """Make a match's items unmatched again. They will not be matched automatically. Raises RefusedError."""
        with self._scope.transaction() as db:
            match = self.numbered(number)
            if match.row.undone_ns is not None:
                return
            undone = {"undone_ns": self._scope.time_ns(), "undone_by": self._scope.person}
            db.execute(settlements.update().filter_by(number=number).values(undone))
            own = bank_lines.update().filter_by(currency=self._scope.letters, settlement=number)
            db.execute(own.values(settlement=None, was_reopened=True))
            self._record("reopened", number, match.lines, match.entries, reason)

    def once_matched_with(self, line: Item) -> set[str]:
        """Return the IDs of the entries in undone matches with this line, or with a copy from an earlier import."""
        c = bank_lines.c
        query = sa.select(settled_issues.c.id).where(
            settlements.c.currency == self._scope.letters, ~_IS_ACTIVE,
            settled_issues.c.settlement == settlements.c.number, settled_lines.c.settlement == settlements.c.number,
            settled_lines.c.line == c.number, c.day == line.day, c.amount_minor == line.amount_minor,
        )  # fmt: skip
        return {row.id for row in self._records.rows(query)}

    def references_in(self, numbers: Sequence[int]) -> set[str]:
        """Return the references of the ledger entries in these matches."""
        with self._records.reading() as db:
            is_wanted = among(db, settled_issues.c.settlement, numbers)
            ids = db.scalars(sa.select(settled_issues.c.id).where(is_wanted)).all()
        return {one.reference for one in self._entries(issues.c.id, ids)}

    def undo_all_of(self, bank_account: str) -> None:
        own = sa.select(bank_lines.c.settlement).filter_by(currency=self._scope.letters, bank_account=bank_account)
        with self._scope.transaction() as db:
            for number in db.scalars(own.where(bank_lines.c.settlement.is_not(None)).distinct()).all():
                self.undo(number, f"{bank_account} was removed")

    # --- reading matches ----------------------------------------------------------------------------------------------

    def numbered(self, number: int) -> BankMatch:
        if not (found := self._matches([settlements.c.number == number], 0, 1)):
            raise not_found()
        return found[0]

    def newest(self, before: int = 0, count: int = 1, wanted: Filter = EVERYTHING, status: str = "") -> list[BankMatch]:
        """Return matches, newest first. `wanted` selects by their bank lines. `status` is a rule, or "undone"."""
        c, conditions = settlements.c, list[sa.ColumnElement[bool]]()
        if status:
            rules = TO_REVIEW if status == "review" else (status,)
            conditions.append(~_IS_ACTIVE if status == "undone" else c.rule.in_(rules) & _IS_ACTIVE)
        if wanted != EVERYTHING:
            is_own = sa.and_(settled_lines.c.settlement == c.number, settled_lines.c.line == bank_lines.c.number)
            conditions.append(sa.exists().where(is_own, wanted.of_lines()))
        return self._matches(conditions, before, count)

    def _matches(self, conditions: Sequence[sa.ColumnElement[bool]], before: int, count: int) -> list[BankMatch]:
        query = settlements.select().where(settlements.c.currency == self._scope.letters, *conditions)
        with self._records.reading() as db:
            found = {row.number: BankMatch(row, [], []) for row in db.execute(newest_first(query, before, count))}
            lines = sa.select(bank_lines, settled_lines.c.settlement.label("match")).where(
                settled_lines.c.line == bank_lines.c.number, settled_lines.c.settlement.in_(found)
            )
            for row in db.execute(lines.order_by(bank_lines.c.number)):
                found[row.match].lines.append(line_of(row))
            settled = db.execute(settled_issues.select().where(settled_issues.c.settlement.in_(found))).all()
        known = {entry.id: entry for entry in self._entries(issues.c.id, [one.id for one in settled])}
        for one in settled:  # While the search index is rebuilt, an entry has only its ID.
            made_on = self._scope.currency.clock.date_of(found[one.settlement].row.time_ns)
            entry = known.get(one.id) or Item(one.id, made_on, 0, one.id, "")
            found[one.settlement].entries.append(entry._replace(amount_minor=one.amount_minor))
        return list(found.values())

    def totals(self) -> tuple[int, int]:
        """Return the sum of the write-offs, and the number of an earlier release's matches that need a review."""
        c = settlements.c
        query = sa.select(total(c.difference_minor), sa.func.count(sa.case((c.rule.in_(TO_REVIEW), 1))))
        ((written_off_minor, count),) = self._records.rows(query.where(c.currency == self._scope.letters, _IS_ACTIVE))
        return written_off_minor, count


def line_of(row: sa.Row[Any]) -> Item:
    return Item(str(row.number), row.day, row.amount_minor, row.reference, row.text, row.used_for)


def sum_minor(items: Sequence[Item]) -> int:
    return sum(one.amount_minor for one in items)


def _in_parts(keys: Sequence[object]) -> list[Sequence[object]]:
    return [keys[at : at + _KEYS_MAX] for at in range(0, len(keys), _KEYS_MAX)]
