"""This module applies maker-checker to the changes that could hide a shortfall: write-offs, removals and closures.

The ledger's proposals cannot carry these changes, because the data that they change is in the console's database. A
decision, its effect and its audit entry are one transaction of that database.
"""

from __future__ import annotations

import unicodedata
from collections.abc import Collection, Sequence
from datetime import date
from typing import Any

import sqlalchemy as sa

from console.database.columns import insert_numbered, newest_first
from console.database.tables.bank import bank_adjustments
from console.errors import RefusedError, not_found
from console.finance.bank.accounts import BankAccounts
from console.finance.bank.matches import Matches, sum_minor
from console.finance.bank.matching import Item
from console.finance.bank.scope import Scope
from console.languages import N_
from console.limits import ADJUSTMENT_DAYS_MAX
from console.records import Records

WRITE_OFF, REMOVAL, CLOSURE = "write_off", "removal", "closure"
PENDING, APPROVED, REJECTED, EXPIRED = "pending", "approved", "rejected", "expired"
_LIFETIME_NS = ADJUSTMENT_DAYS_MAX * 86_400 * 10**9
Adjustment = sa.Row[Any]


def pending(records: Records, now_ns: int) -> Sequence[Adjustment]:
    """Return the pending adjustments of all currencies, oldest first."""
    query = bank_adjustments.select().filter_by(state=PENDING).order_by(bank_adjustments.c.number)
    return records.rows(query.where(bank_adjustments.c.time_ns > now_ns - _LIFETIME_NS))


def numbered(records: Records, number: int) -> Adjustment:
    return records.required(bank_adjustments.select().filter_by(number=number))


def state_of(adjustment: Adjustment, now_ns: int) -> str:
    is_expired = adjustment.state == PENDING and adjustment.time_ns <= now_ns - _LIFETIME_NS
    return EXPIRED if is_expired else str(adjustment.state)


def is_same_person(one: str, other: str) -> bool:
    return len({unicodedata.normalize("NFKC", name).strip().casefold() for name in (one, other)}) == 1


def items_in(adjustment: Adjustment, side: str) -> list[Item]:
    """Return a write-off's "lines" or "entries" as its maker saw them."""
    return [Item(key, date.fromisoformat(day), *rest) for key, day, *rest in adjustment.terms.get(side, ())]


class Adjustments:
    """The manual changes to one currency's reconciliation.

    A method that returns a number has only requested its change, and 0 means that the change was made at once. A repeat
    with the same `request_id` returns the same number.
    """

    def __init__(self, scope: Scope) -> None:
        self._scope, self._accounts, self._matches = scope, BankAccounts(scope), Matches(scope)

    def match(self, request_id: bytes, line_ids: Collection[str], entry_ids: Collection[str], note: str) -> int:
        """Match items. If their sums differ, or if credits offset debits, request a write-off instead."""
        with self._scope.transaction():
            if number := self._repeated(request_id):
                return number
            lines, entries = self._matches.selected(line_ids, entry_ids)
            difference_minor = sum_minor(lines) - sum_minor(entries)
            if not difference_minor and len({one.amount_minor > 0 for one in (*lines, *entries)}) == 1:
                self._matches.write(lines, entries, "manual", self._scope.person, note)
                return 0
            if not note:
                differ = N_("The selected items differ by {amount}. Enter a note that explains the difference.")
                offset = N_("The selected items offset each other. Enter a note that says why.")
                amount = self._scope.money(difference_minor)
                raise RefusedError(differ if difference_minor else offset, field="note", amount=amount)
            terms = {"lines": [*map(_stored, lines)], "entries": [*map(_stored, entries)]}
            return self._request(request_id, WRITE_OFF, terms, difference_minor, note)

    def remove(self, request_id: bytes, name: str, note: str) -> int:
        with self._scope.transaction():
            if number := self._repeated(request_id):
                return number
            account = self._accounts.named(name)
            terms = {"account": name, "last_day": str(account.last_day)}
            return self._request(request_id, REMOVAL, terms, account.closing_minor, note)

    def close(self, request_id: bytes, name: str, day: date, note: str) -> int:
        """Close an empty account. If its last statement shows a balance, request the closure instead."""
        with self._scope.transaction():
            if number := self._repeated(request_id):
                return number
            account = self._accounts.named(name)
            if not min(account.last_day, self._scope.today) <= day <= self._scope.today:
                raise RefusedError(N_("Enter a day between the account's last statement and today."), field="day")
            if not account.closing_minor:
                self._accounts.set_closed(name, day)
                return 0
            if not note:
                raise RefusedError(
                    N_("This account still has a balance. Enter a note that says where it went."), field="note"
                )
            terms = {"account": name, "last_day": str(account.last_day), "closed_day": str(day)}
            return self._request(request_id, CLOSURE, terms, account.closing_minor, note)

    def _repeated(self, request_id: bytes) -> int:
        return self._scope.records.scalar(sa.select(bank_adjustments.c.number).filter_by(request_id=request_id)) or 0

    def _request(self, request_id: bytes, kind: str, terms: dict[str, Any], amount_minor: int, note: str) -> int:
        scope = self._scope
        row = {
            "request_id": request_id, "currency": scope.letters, "kind": kind, "terms": terms, "note": note,
            "amount_minor": amount_minor, "maker": scope.person, "time_ns": scope.time_ns(), "state": PENDING,
        }  # fmt: skip
        with scope.transaction() as db:
            number = insert_numbered(db, bank_adjustments, row)
            self._record("proposed", numbered(scope.records, number), note)
        return number

    def decide(self, number: int, *, approve: bool, comment: str = "") -> None:
        """Approve or reject an adjustment. A repeat of the same decision changes nothing. Raises RefusedError."""
        scope, verdict = self._scope, APPROVED if approve else REJECTED
        with scope.transaction() as db:
            adjustment = numbered(scope.records, number)
            if adjustment.currency != scope.letters:
                raise not_found()
            if (adjustment.state, adjustment.checker) == (verdict, scope.person):
                return
            if state_of(adjustment, scope.time_ns()) != PENDING:
                raise RefusedError(N_("This has already been decided. Nothing was changed."))
            if approve and is_same_person(adjustment.maker, scope.person):
                raise RefusedError(N_("Maker-checker: you made this request, so another person must approve it."))
            if approve:
                self._apply(adjustment)
            decided = {"state": verdict, "checker": scope.person, "comment": comment}
            db.execute(bank_adjustments.update().filter_by(number=number).values(decided))
            self._record("approved" if approve else "refused", adjustment, comment)

    def _apply(self, adjustment: Adjustment) -> None:
        """Make the change, provided that it is still exactly what the checker was shown."""
        terms = adjustment.terms
        changed = RefusedError(N_("The data has changed since this request was made. Reject it and make a new one."))
        if adjustment.kind == WRITE_OFF:
            shown = [items_in(adjustment, side) for side in ("lines", "entries")]
            lines, entries = self._matches.selected(*({one.id for one in side} for side in shown))
            if [sum_minor(lines), sum_minor(entries)] != [*map(sum_minor, shown)]:
                raise changed
            self._matches.write(lines, entries, WRITE_OFF, adjustment.maker, adjustment.note, self._scope.person)
            return
        now = [(one.name, str(one.last_day), one.closing_minor) for one in self._accounts.listed()]
        if (terms["account"], terms["last_day"], adjustment.amount_minor) not in now:
            raise changed
        if adjustment.kind == CLOSURE:
            self._accounts.set_closed(terms["account"], date.fromisoformat(terms["closed_day"]))
        else:
            self._matches.undo_all_of(terms["account"])
            self._accounts.retire(terms["account"], adjustment.number)

    def _record(self, action: str, adjustment: Adjustment, note: str) -> None:
        what = f"{adjustment.kind.replace('_', '-')} {adjustment.terms.get('account', '')}".strip()
        detail = f"{what}, {self._scope.money(adjustment.amount_minor)}" + (f": {note}" if note else "")
        self._scope.record(action, f"/trust/adjustments/{adjustment.number}", detail)

    def newest(self, before: int, count: int) -> Sequence[Adjustment]:
        own = bank_adjustments.select().filter_by(currency=self._scope.letters)
        return self._scope.records.rows(newest_first(own, before, count))


def _stored(item: Item) -> list[Any]:
    return [item.id, str(item.day), item.amount_minor, item.reference, item.text]
