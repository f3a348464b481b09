"""Reads a debt from the history of its account, and calculates its daily fees.

A debt begins with a draw and ends when the balance of the wallet's DEBT sub-account is zero again. That account is the
only record of it, so no other record can disagree with the ledger. A transfer's `reference` holds the lender's account
for a draw, and the day for a daily fee.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from kibubu_client.country_clock import Clock
from node.ledger.columns import Column
from node.ledger.history import Int64s
from node.ledger.records import TransferFlag
from node.ledger.statuses import TransferCode
from node.service.products.overdraft.terms import WHOLE_BPS, OverdraftTerms
from node.storage.books.ledger_store import LedgerStore

_NOT_MOVED = int(TransferFlag.PENDING | TransferFlag.VOID)
_OWN_CODES = (TransferCode.DEBT, TransferCode.DEBT_FEE)
ENTRIES_MAX = 400  # A debt is read on the event loop, so beyond this it grows by only a fee and a repayment a day.


class DebtChange(NamedTuple):
    """One change of a debt. A daily fee counts from the day after the one that it is charged for."""

    day: int
    amount_minor: int  # negative for a repayment
    is_fee: bool
    reference: int


class Debt(NamedTuple):
    entries: Sequence[DebtChange]  # oldest first; empty if nothing is owed

    @property
    def owed_minor(self) -> int:
        return sum(one.amount_minor for one in self.entries)

    @property
    def borrowed_minor(self) -> int:
        return sum(one.amount_minor for one in self.entries if one.amount_minor > 0 and not one.is_fee)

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

    def due_ns(self, clock: Clock, terms_at: Callable[[int], OverdraftTerms | None], today: int) -> int:
        """Return the midnight from which the debt is overdue. Without a debt, answer for one that begins today."""
        first_day = self.entries[0].day if self.entries else today
        terms = terms_at(clock.day_start_ns(first_day + 1) - 1)
        return clock.day_start_ns(first_day + 1 + (terms.due_days if terms else 0))

    def fees_due(
        self, after_day: int, last_day: int, terms_of: Callable[[int], OverdraftTerms | None]
    ) -> Iterator[DebtChange]:
        """Yield the daily fees that are still to be charged for the days after `after_day`, up to `last_day`."""
        if not self.entries:
            return
        entries, first_day = list(self.entries), self.entries[0].day
        charged_to = max((one.reference for one in entries if one.is_fee), default=0)
        for day in range(max(after_day + 1, charged_to + 1, first_day), last_day + 1):
            terms, at_midnight = terms_of(day), Debt([one for one in entries if one.day <= day])
            if terms is None:
                continue
            band = terms.band(at_midnight.owed_minor)
            room_minor = at_midnight.borrowed_minor * terms.cost_max_bps // WHOLE_BPS - at_midnight.fees_minor
            if day - first_day >= band.free_days and (fee_minor := min(band.fee_minor, room_minor)) > 0:
                entries.append(DebtChange(day + 1, fee_minor, True, day))
                yield entries[-1]


def owed_minor(store: LedgerStore, debt_account: int) -> int:
    columns = store.columns
    return columns.item(debt_account, Column.CREDITS_POSTED) - columns.item(debt_account, Column.DEBITS_POSTED)


def each_owed_minor(store: LedgerStore, debt_accounts: Int64s) -> Int64s:
    columns = store.columns
    owed: Int64s = columns[debt_accounts, Column.CREDITS_POSTED] - columns[debt_accounts, Column.DEBITS_POSTED]
    return owed


def read_debt(store: LedgerStore, debt_account: int, clock: Clock) -> Debt:
    left_minor, newest = store.newest_move(debt_account)
    entries = []
    for transfer in store.history(debt_account, newest) if left_minor else ():
        record = transfer.record
        if int(record["flags"]) & _NOT_MOVED:
            continue
        amount_minor, code = int(record["amount_minor"]), int(record["code"])
        reference = int(record["reference"]) if code in _OWN_CODES else 0  # An operator's transfer may have any.
        amount_minor *= 1 if int(record["credit_account"]) == debt_account else -1
        is_fee = amount_minor > 0 and code == TransferCode.DEBT_FEE
        day = reference + 1 if is_fee and reference else clock.day_number(transfer.timestamp_ns)
        entries.append(DebtChange(day, amount_minor, is_fee, reference))
        if not (left_minor := left_minor - amount_minor):
            break
    return Debt(entries[::-1])
