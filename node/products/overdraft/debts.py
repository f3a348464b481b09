"""Reads a debt from the history of its account, and calculates its daily fees.

A debt begins with a draw and ends when the balance of the wallet's DEBT sub-account is zero again. That account is the
only record of it, so no other record can disagree with the ledger. A transfer's `reference` holds the lender's account
for a draw, and the day for a daily fee. A draw's narrative holds the number of the terms that the customer approved.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from operator import itemgetter

from msgspec import Struct

from kibubu_client.country_clock import Clock
from node.ledger.columns import Column
from node.ledger.history import Int64s
from node.ledger.records import TRANSFER, TransferFlag
from node.ledger.statuses import TransferCode
from node.products.overdraft.terms import NumberedTerms, OverdraftTerms, TermsVersions
from node.storage.books.ledger_store import LedgerStore

_NOT_MOVED = int(TransferFlag.PENDING | TransferFlag.VOID)
_NAMES = ("flags", "code", "amount_minor", "credit_account", "reference", "narrative")
_FIELDS = itemgetter(*map((TRANSFER.names or ()).index, _NAMES))  # faster than reading each field of a NumPy record
_OWN_CODES = (TransferCode.DEBT, TransferCode.DEBT_FEE)
TERMS_NARRATIVE, _TERMS_NUMBER = b"Terms %d", re.compile(rb"Terms (\d+)")
ENTRIES_MAX = 400  # A debt is read on the event loop, so beyond this it grows by only a fee and a repayment a day.


class DebtChange(Struct, frozen=True, gc=False):
    """One change of a debt. A daily fee counts from the day after the one that it is charged for."""

    day: int
    amount_minor: int  # negative for a repayment
    is_fee: bool
    reference: int
    code: int = TransferCode.DEBT_FEE
    time_ns: int = 0  # when it was posted
    narrative: bytes = b""


class Debt(Struct, frozen=True, gc=False):
    entries: Sequence[DebtChange]  # oldest first; empty if nothing is owed

    @property
    def owed_minor(self) -> int:
        return sum([one.amount_minor for one in self.entries])

    @property
    def borrowed_minor(self) -> int:
        return sum([one.amount_minor for one in self.entries if one.amount_minor > 0 and not one.is_fee])

    @property
    def fees_minor(self) -> int:
        return sum(one.amount_minor for one in self.entries if one.is_fee)

    @property
    def lender(self) -> int:
        """The account that paid the first draw, or 0 if an operator's transfer began the debt.

        It is repaid even if the terms name another lender by now.
        """
        return self.entries[0].reference if self.entries and not self.entries[0].is_fee else 0

    @property
    def is_full(self) -> bool:
        return len(self.entries) >= ENTRIES_MAX

    def was_repaid_on(self, day: int) -> bool:
        return any(one.day == day and one.amount_minor < 0 for one in self.entries)

    @property
    def drawn_ns(self) -> int:
        """The time of the latest draw, or 0 if nothing is owed."""
        return self._after_latest_draw().entries[-1].time_ns if self.entries else 0

    def _after_latest_draw(self) -> Debt:
        """Return the debt as the latest draw and its access fee left it."""
        grown = (
            at for at, one in enumerate(self.entries) if one.amount_minor > 0 and not (one.is_fee and one.reference)
        )
        return Debt(self.entries[: max(grown, default=0) + 1])

    def agreed(self, versions: TermsVersions, currency: str) -> NumberedTerms:
        """Return the terms of the first draw. A draw of release 0.3.0 does not name them, so its time decides."""
        first = self.entries[0]
        named = _TERMS_NUMBER.match(first.narrative) if first.code == TransferCode.DEBT else None
        found = versions.numbered(int(named[1])) if named else None
        return found or versions.in_force(currency, first.time_ns, as_known_then=True)

    def fees_due(self, after_day: int, last_day: int, terms: OverdraftTerms | None) -> Iterator[DebtChange]:
        """Yield the daily fees that are still to be charged for the days after `after_day`, up to `last_day`.

        No fee exceeds the one that the quote of the latest draw showed.
        """
        if terms is None:
            return
        entries, first_day = list(self.entries), self.entries[0].day
        charged_to = max((one.reference for one in entries if one.is_fee), default=0)
        for day in range(max(after_day + 1, charged_to + 1, first_day), last_day + 1):
            at_midnight = Debt([one for one in entries if one.day <= day])
            quoted_minor = at_midnight._after_latest_draw().owed_minor
            band = terms.band(min(at_midnight.owed_minor, quoted_minor))
            room_minor = terms.fees_max_minor(at_midnight.borrowed_minor) - at_midnight.fees_minor
            fee_minor = min(band.fee_minor, terms.band(quoted_minor).fee_minor, room_minor)
            if day - first_day >= band.free_days and fee_minor > 0:
                entries.append(DebtChange(day + 1, fee_minor, True, day))
                yield entries[-1]


def days_overdue(clock: Clock, due_ns: int, time_ns: int) -> int:
    """Return 1 on the day after the due date, and 0 before."""
    return max(clock.day_number(time_ns) - clock.day_number(due_ns - 1), 0)


def owed_minor(store: LedgerStore, debt_account: int) -> int:
    columns = store.columns
    return columns.item(debt_account, Column.CREDITS_POSTED) - columns.item(debt_account, Column.DEBITS_POSTED)


def each_owed_minor(store: LedgerStore, debt_accounts: Int64s) -> Int64s:
    columns = store.columns
    owed: Int64s = columns[debt_accounts, Column.CREDITS_POSTED] - columns[debt_accounts, Column.DEBITS_POSTED]
    return owed


def read_debt(store: LedgerStore, debt_account: int, clock: Clock) -> Debt:
    entries = []
    for change, before_minor in changes_of(store, debt_account, clock):
        if not before_minor + change.amount_minor:
            break
        entries.append(change)
        if not before_minor:
            break
    return Debt(entries[::-1])


def changes_of(store: LedgerStore, debt_account: int, clock: Clock) -> Iterator[tuple[DebtChange, int]]:
    """Yield all changes of a debt account, newest first, each with what was owed before it."""
    left_minor, newest = store.newest_move(debt_account)
    for transfer in store.history(debt_account, newest):
        flags, code, amount_minor, credit_account, reference, narrative = _FIELDS(transfer.record.item())
        if flags & _NOT_MOVED:
            continue
        reference = reference if code in _OWN_CODES else 0  # An operator's transfer may have any.
        amount_minor *= 1 if credit_account == debt_account else -1
        is_fee = amount_minor > 0 and code == TransferCode.DEBT_FEE
        day = reference + 1 if is_fee and reference else clock.day_number(transfer.timestamp_ns)
        left_minor -= amount_minor
        yield DebtChange(day, amount_minor, is_fee, reference, code, transfer.timestamp_ns, narrative), left_minor
