"""This module stores signed daily reconciliation reports. A signature adds a version, and changes no earlier one."""

from __future__ import annotations

import hashlib
from datetime import date
from typing import NamedTuple

import msgspec
import sqlalchemy as sa

from console.database.tables.bank import bank_reports
from console.errors import RefusedError
from console.finance.bank.coverage import BankPosition, Obligation, position_on
from console.finance.bank.matches import Filter, Matches, sum_minor
from console.finance.bank.scope import Scope
from console.languages import N_


class BankReport(msgspec.Struct, frozen=True):
    """The figures of one day. The unmatched items are those of that day or earlier, at the time of the report."""

    bank: BankPosition
    obligation: Obligation
    unmatched_lines: int
    unmatched_lines_minor: int
    unmatched_entries: int
    unmatched_entries_minor: int
    written_off_minor: int

    @property
    def surplus_minor(self) -> int:
        return self.bank.total_minor - self.obligation.total_minor

    @property
    def needs_note(self) -> bool:
        return bool(self.bank.gaps or self.surplus_minor < 0 or self.unmatched_lines or self.unmatched_entries)

    @property
    def digest(self) -> str:
        return hashlib.sha256(msgspec.json.encode(self)).hexdigest()


class Signed(NamedTuple):
    report: BankReport
    version: int
    person: str
    time_ns: int
    note: str


class Reports:
    """The daily reports of one currency."""

    def __init__(self, scope: Scope) -> None:
        self._scope = scope

    def current(self, day: date, obligation: Obligation) -> BankReport:
        matches, until = Matches(self._scope), Filter(last_day=day)
        with self._scope.records.reading():
            entries = [one for one in matches.open_entries() if until.admits(one)]
            return BankReport(
                position_on(self._scope, day), obligation, *matches.open_lines_total(until), len(entries),
                sum_minor(entries), matches.totals()[0],
            )  # fmt: skip

    def signed(self, day: date) -> list[Signed]:
        """Return the day's signed versions, newest first."""
        query = bank_reports.select().filter_by(currency=self._scope.letters, day=day)
        with self._scope.records.reading() as db:
            return [
                Signed(
                    msgspec.json.decode(one.content, type=BankReport), one.version, one.person, one.time_ns, one.note
                )
                for one in db.execute(query.order_by(bank_reports.c.version.desc()))
            ]

    def has_changed(self, signed: Signed) -> bool:
        """Return whether the bank's figures for the day have changed. Later matching is normal, and does not count."""
        return position_on(self._scope, signed.report.bank.day) != signed.report.bank

    def sign(self, day: date, obligation: Obligation, digest: str, note: str) -> None:
        """Sign the report that has this digest. A repeat changes nothing. Raises RefusedError."""
        scope = self._scope
        if day >= scope.today:
            raise RefusedError(N_("A report can be signed once its day has ended."))
        with scope.transaction() as db:
            report, earlier = self.current(day, obligation), self.signed(day)
            if earlier and (earlier[0].report.digest, earlier[0].person) == (digest, scope.person):
                return
            if earlier and not self.has_changed(earlier[0]):
                raise RefusedError(N_("This report has already been signed. Nothing was changed."))
            if report.digest != digest:
                raise RefusedError(N_("The figures have changed since you opened this page. Review them again."))
            if report.needs_note and not note:
                raise RefusedError(
                    N_("This day is incomplete, not covered or has unmatched items. Enter a note."), field="note"
                )
            db.execute(sa.insert(bank_reports).values(
                currency=scope.letters, day=day, version=len(earlier) + 1, content=msgspec.json.encode(report).decode(),
                note=note, person=scope.person, time_ns=scope.time_ns(),
            ))  # fmt: skip
            bank, required = scope.money(report.bank.total_minor), scope.money(obligation.total_minor)
            detail = f"{day}: bank {bank}, required {required}, SHA-256 {digest}: {note}".removesuffix(": ")
            scope.record("signed", "/trust/reports", detail)
