"""This module calculates what the trust account's banks held at the end of a day, and stores signed daily reports.

A signature adds a version of the report, and changes no earlier one.

The sum is either right, or comes with at least one gap that says why it may not be.
"""

from __future__ import annotations

import hashlib
from datetime import date
from typing import NamedTuple

import msgspec

from console.database.tables.bank import bank_reports
from console.errors import RefusedError
from console.finance.bank.accounts import BankAccounts
from console.finance.bank.matches import Filter, Matches, sum_minor
from console.finance.bank.merging import BankAccount
from console.finance.bank.scope import Scope
from console.languages import N_, Sentence
from console.limits import STATEMENT_AGE_DAYS_MAX
from kibubu_client.bank_references import is_same_account

_GAPS = {
    "none": N_("No statement has been imported."),
    "late": N_("The last statement of {account} ends on {day}."),
    "early": N_("{account} already had a balance before its first statement, which begins on {day}."),
    "missing": N_("No statement of {account} covers the whole of {day}."),
    "stale": N_("The newest statement ends on {day}."),
    "twice": N_("{account} is another name of a listed account, and is not counted. Remove it."),
    "index": N_("The search index has not reached the end of {day}."),
}


class Gap(msgspec.Struct, frozen=True):
    """A reason why a figure is incomplete. Signed reports store it."""

    kind: str  # a key of _GAPS
    day: date
    account: str = ""

    @property
    def sentence(self) -> Sentence:
        return Sentence(_GAPS[self.kind], {"account": self.account, "day": str(self.day)})


class Balance(msgspec.Struct, frozen=True):
    """One bank account on one day. Signed reports store it."""

    account: str
    balance_minor: int
    lines: int = 0
    credits_minor: int = 0
    debits_minor: int = 0


class BankPosition(msgspec.Struct, frozen=True):
    day: date
    balances: list[Balance]
    gaps: list[Gap]

    @property
    def total_minor(self) -> int:
        return sum(one.balance_minor for one in self.balances)


class Obligation(msgspec.Struct, frozen=True):
    """What the trust account must cover. Signed reports store it."""

    issued_minor: int
    partners_minor: int  # partners' debit balances: e-money whose cash is with a partner
    overdrawn_minor: int  # commission and other expenses beyond the fees that the operator has kept
    sandbox_minor: int = 0  # test money, which is not counted
    savings_minor: int = 0  # customers' savings, which are the partner bank's debt and not e-money
    to_savings_bank_minor: int = 0  # not settled yet; it is negative if the bank owes the operator

    @property
    def total_minor(self) -> int:
        """Cash that is owed to the savings bank is still part of `issued_minor`."""
        return self.issued_minor + self.partners_minor + self.overdrawn_minor + max(-self.to_savings_bank_minor, 0)


def position_on(scope: Scope, day: date) -> BankPosition:
    """Return the banks' position at the end of a day. For today, it is the position at the time of the statements."""
    book, balances, gaps = BankAccounts(scope), [], []
    with scope.records.reading():
        accounts = book.listed()
        for account in accounts:
            twins = [one for one in accounts if _counts(one, day) and is_same_account(one.name, account.name)]
            if account in twins and account != max(twins, key=lambda one: one.last_day):  # Release 0.3.0 allowed it.
                gaps.append(Gap("twice", day, account.name))
            elif _counts(account, day):
                balances.append(Balance(account.name, book.balance_minor(account, day), *book.turnover(account, day)))
            if gap := _gap(book, account, day, scope.today):
                gaps.append(gap)
    return BankPosition(day, balances, gaps if accounts else [Gap("none", day)])


def latest_position(scope: Scope) -> BankPosition:
    """Return the position on the newest day that any statement reaches, so that a late account hides nothing."""
    with scope.records.reading():
        accounts, today = BankAccounts(scope).listed(), scope.today
        ends = [
            max(one.last_day, one.closed_day) if one.closed_day and one.closing_minor else one.last_day
            for one in accounts
        ]
        day = today if all(one.is_closed for one in accounts) else min(max(ends), today)
        position = position_on(scope, day)
    gaps = list(position.gaps)
    if (today - day).days > STATEMENT_AGE_DAYS_MAX:
        gaps += [Gap("late", day, one.name) for one in accounts if one.last_day == day and not one.is_closed]
        gaps = gaps or [Gap("stale", day)]
    if scope.is_index_behind(day):  # The index says how much is with partners.
        gaps.append(Gap("index", day))
    return BankPosition(day, position.balances, gaps)


def _counts(account: BankAccount, day: date) -> bool:
    """An account counts from its first statement until it is closed. A late one counts with its last known balance."""
    return account.first_day <= day and not _has_ended(account, day)


def _has_ended(account: BankAccount, day: date) -> bool:
    if account.closed_day is None:
        return False
    return day >= account.closed_day if account.closing_minor else day > account.last_day


def _gap(book: BankAccounts, account: BankAccount, day: date, today: date) -> Gap | None:
    if day < account.first_day:  # An account that opens with nothing is taken to be new.
        return Gap("early", account.first_day, account.name) if account.opening_minor else None
    if _has_ended(account, day):
        return None
    if day > account.last_day:
        return Gap("late", account.last_day, account.name)
    return None if day >= today or book.has_whole_day(account, day) else Gap("missing", day, account.name)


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
        return [
            Signed(msgspec.json.decode(one.content, type=BankReport), one.version, one.person, one.time_ns, one.note)
            for one in self._scope.records.rows(query.order_by(bank_reports.c.version.desc()))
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
            db.execute(bank_reports.insert().values(
                currency=scope.letters, day=day, version=len(earlier) + 1, content=msgspec.json.encode(report).decode(),
                note=note, person=scope.person, time_ns=scope.time_ns(),
            ))  # fmt: skip
            bank, required = scope.money(report.bank.total_minor), scope.money(obligation.total_minor)
            detail = f"{day}: bank {bank}, required {required}, SHA-256 {digest}: {note}".removesuffix(": ")
            scope.record("signed", "/trust/reports", detail)
