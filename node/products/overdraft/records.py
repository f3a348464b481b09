"""Reads each customer's consent, limit and debt, and reports how the debts changed in a period.

A debt and its daily fees are calculated from the history of the debt's account.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Iterable, Iterator, Sequence

import numpy as np
from kibubu.overdraft.v1 import overdraft_pb2 as pb
from msgspec import Struct
from msgspec.structs import asdict, replace

from kibubu_client.country_clock import Clock, clock_of
from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountKind, Column
from node.ledger.features import HOUR_NS
from node.ledger.history import Int64s
from node.ledger.statuses import TransferCode
from node.ledger.tiers import NS
from node.ledger.usage import SIM_SHIFT
from node.products.overdraft.terms import NumberedTerms, OverdraftTerms, TermsVersions, lender_of, terms_now
from node.service.accounts.sub_accounts import SubAccounts
from node.service.payments.parties import PaymentParties
from node.service.payments.view import LedgerView
from node.service.records.codecs import NUMBER_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, RecordVersion, never
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.payments_made import Move

_OWN_CODES = (TransferCode.DEBT, TransferCode.DEBT_FEE)
TERMS_NARRATIVE, _TERMS_NUMBER = b"Terms %d", re.compile(rb"Terms (\d+)")
ENTRIES_MAX = 400  # A debt is read on the event loop, so beyond this it grows by only a fee and a repayment a day.
KNOWN_DEBTS_MAX = 50_000  # about 30 MB
LOAN_BOOK_ACCOUNTS_MAX = 500
ENTRIES_IN_PAGE = 10_000  # A page ends with the account that reaches this.
ENTRIES_IN_TURN_MAX = 64  # Reading histories keeps the event loop from payments.
_LOAN_BOOK_FIELDS: dict[tuple[int, bool], str] = {  # by transfer code, and whether the debt grows
    (TransferCode.DEBT, True): "borrowed_minor",
    (TransferCode.DEBT_FEE, True): "fees_minor",
    (TransferCode.DEBT, False): "repaid_minor",
    (TransferCode.OVERDRAFT_WRITE_OFF, False): "written_off_minor",
}


class DebtChange(Struct, frozen=True, gc=False):
    """One change of a debt. A daily fee counts from the day after the one that it is charged for."""

    day: int
    amount_minor: int  # negative for a repayment
    is_fee: bool
    reference: int
    code: int = TransferCode.DEBT_FEE
    time_ns: int = 0  # when it was posted
    narrative: bytes = b""

    @property
    def is_of_draw(self) -> bool:
        """Whether this is a draw or its access fee."""
        return self.amount_minor > 0 and not (self.is_fee and self.reference)


class DebtTotals(Struct, frozen=True, gc=False):
    """What a debt's changes add up to. The default stands for no debt."""

    first: DebtChange | None = None
    changes: int = 0
    owed_minor: int = 0
    borrowed_minor: int = 0
    fees_minor: int = 0
    drawn_ns: int = 0  # the time of the latest draw

    def after(self, entries: Sequence[DebtChange]) -> DebtTotals:
        """Return the totals after these later changes, which come oldest first."""
        if not entries:
            return self
        drawn_ns = self.drawn_ns if self.first else entries[0].time_ns
        return DebtTotals(
            self.first or entries[0],
            self.changes + len(entries),
            self.owed_minor + sum([one.amount_minor for one in entries]),
            self.borrowed_minor + sum([one.amount_minor for one in entries if one.amount_minor > 0 and not one.is_fee]),
            self.fees_minor + sum([one.amount_minor for one in entries if one.is_fee]),
            next((one.time_ns for one in reversed(entries) if one.is_of_draw), drawn_ns),
        )

    @property
    def lender(self) -> int:
        """The account that paid the first draw, or 0 if an operator's transfer began the debt.

        It is repaid even if the terms name another lender by now.
        """
        return self.first.reference if self.first and not self.first.is_fee else 0

    @property
    def is_full(self) -> bool:
        return self.changes >= ENTRIES_MAX

    def agreed(self, versions: TermsVersions, currency: str) -> NumberedTerms:
        """Return the terms of the first draw. A draw of release 0.3.0 does not name them, so its time decides."""
        if (first := self.first) is None:
            return NumberedTerms()
        named = _TERMS_NUMBER.match(first.narrative) if first.code == TransferCode.DEBT else None
        found = versions.numbered(int(named[1])) if named else None
        return found or versions.in_force(currency, first.time_ns, as_known_then=True)


_NO_DEBT = DebtTotals()


class Debt(DebtTotals, frozen=True, gc=False):
    """A debt, as the history of its account shows it.

    A debt begins with a draw and ends when the balance of the wallet's DEBT sub-account is zero again. That account is
    the only record of it, so no other record can disagree with the ledger. A transfer's `reference` holds the lender's
    account for a draw, and the day for a daily fee. A draw's narrative holds the number of the terms that the customer
    approved.
    """

    entries: Sequence[DebtChange] = ()  # oldest first; empty if nothing is owed

    @classmethod
    def of(cls, entries: Sequence[DebtChange]) -> Debt:
        return cls(**asdict(_NO_DEBT.after(entries)), entries=entries)

    def was_repaid_on(self, day: int) -> bool:
        return any(one.day == day and one.amount_minor < 0 for one in self.entries)

    def fees_due(self, after_day: int, last_day: int, terms: OverdraftTerms | None) -> Iterator[DebtChange]:
        """Yield the daily fees that are still to be charged for the days after `after_day`, up to `last_day`.

        No fee exceeds the one that the quote of the latest draw showed.
        """
        if terms is None:
            return
        entries, first_day = list(self.entries), self.entries[0].day
        charged_to = max((one.reference for one in entries if one.is_fee), default=0)
        for day in range(max(after_day + 1, charged_to + 1, first_day), last_day + 1):
            at_midnight = Debt.of([one for one in entries if one.day <= day])
            drawn = max((at for at, one in enumerate(at_midnight.entries) if one.is_of_draw), default=0)
            quoted_minor = sum([one.amount_minor for one in at_midnight.entries[: drawn + 1]])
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
    entries, _ = _of_latest_debt(changes_of(store.moves(debt_account), clock))
    return Debt.of(entries)


def _of_latest_debt(changes: Iterable[tuple[DebtChange, int]]) -> tuple[list[DebtChange], bool]:
    """Return the changes that belong to the open debt, oldest first, and whether no earlier change can."""
    entries = list[DebtChange]()
    for change, before_minor in changes:
        if not before_minor + change.amount_minor:
            return entries[::-1], True
        entries.append(change)
        if not before_minor:
            return entries[::-1], True
    return entries[::-1], False


class KnownDebts:
    """Remembers the totals of debts, so that a draw or a quote reads only the changes since the last one.

    Get it with `view.cached(KnownDebts)`. It is safe on any thread.
    """

    def __init__(self, store: LedgerStore) -> None:
        self._store = store
        self._known: dict[int, tuple[int, DebtTotals]] = {}  # by account, with the reference of its newest transfer

    def totals(self, debt_account: int, clock: Clock) -> DebtTotals:
        read_to, before = self._known.get(debt_account, (0, _NO_DEBT))
        newest = self._store.newest_move(debt_account)
        entries, is_whole = _of_latest_debt(changes_of(self._store.moves(debt_account, newest, read_to), clock))
        totals = (_NO_DEBT if is_whole else before).after(entries)
        if len(self._known) >= KNOWN_DEBTS_MAX:
            self._known.clear()
        self._known[debt_account] = newest[1], totals
        return totals


def changes_of(moves: Iterable[Move], clock: Clock) -> Iterator[tuple[DebtChange, int]]:
    """Yield the change that each move of a debt account stands for, with what was owed before it."""
    for move in moves:
        amount_minor, code, time_ns = move.amount_minor, move.code, move.timestamp_ns
        reference = move.reference if code in _OWN_CODES else 0  # An operator's transfer may have any.
        is_fee = amount_minor > 0 and code == TransferCode.DEBT_FEE
        day = reference + 1 if is_fee and reference else clock.day_number(time_ns)
        yield DebtChange(day, amount_minor, is_fee, reference, code, time_ns, move.narrative), move.before_minor


class Consent(JsonRecord, frozen=True, kw_only=True):
    """A customer's choice. It does not pass to another lender."""

    lender: int = 0
    has_opted_in: bool = False


class Limit(JsonRecord, frozen=True, kw_only=True):
    lender: int = 0
    limit_minor: int = 0


class WriteOff(JsonRecord, frozen=True, kw_only=True):
    lender: int
    debt_account: int
    drawn_ns: int  # the time of the latest draw, which identifies the debt
    amount_minor: int
    cause: int


WRITE_OFF = RecordType("overdraft-write-off", NUMBER_KEY, versioned_json(WriteOff), is_finished=never)  # by wallet
CONSENT = RecordType("overdraft-consent", NUMBER_KEY, versioned_json(Consent))  # by wallet
LIMIT = RecordType("overdraft-limit", NUMBER_KEY, versioned_json(Limit))  # by wallet


class CustomerOverdraft(Struct, frozen=True, gc=False):
    """One wallet's overdraft at one moment."""

    wallet: int
    currency: str
    terms: OverdraftTerms | None
    lender: int
    debt_account: int
    debt: DebtTotals
    due_ns: int
    days_overdue: int
    has_opted_in: bool
    limit_minor: int
    available_minor: int  # what the customer may borrow now, if the lender has the funds
    agreed: NumberedTerms  # what prices the debt, or a new one; `terms` are those in force now
    write_off: RecordVersion[WriteOff] | None = None  # the latest; only `overdraft_of` reads it

    def described(self, parties: PaymentParties) -> pb.Overdraft:
        debt = self.debt
        return pb.Overdraft(
            account_number=self.wallet, msisdn=parties.handle_of(self.wallet, "msisdn"),
            name=parties.name_of(self.wallet), currency=self.currency,
            lender_name=parties.name_of(debt.lender or self.lender), has_opted_in=self.has_opted_in,
            limit_minor=self.limit_minor, available_minor=self.available_minor, owed_minor=debt.owed_minor,
            borrowed_minor=debt.borrowed_minor, fees_minor=debt.fees_minor,
            due_time_ns=self.due_ns if debt.first else 0, is_overdue=self.days_overdue > 0,
            debt_account_number=self.debt_account, days_overdue=self.days_overdue,
            written_off_minor=self.write_off.value.amount_minor if self.write_off else 0,
            write_off_time_ns=self.write_off.timestamp_ns if self.write_off else 0,
        )  # fmt: skip


def overdraft_of(view: LedgerView, wallet: int, now_ns: int) -> CustomerOverdraft:
    (own,) = overdrafts_of(view, np.array([wallet], np.int64), now_ns)
    return replace(own, write_off=WRITE_OFF.newest(view.store, wallet)) if own.debt_account else own


def overdrafts_of(view: LedgerView, wallets: Int64s, now_ns: int) -> list[CustomerOverdraft]:
    """Return the overdrafts of wallets in one currency. Raises ArchiveError if an old debt cannot be read."""
    store, rows, numbers = view.store, view.store.columns[wallets], wallets.tolist()
    currency = view.tariffs.currency_of(ledger := rows.item(0, Column.LEDGER))
    clock, versions = clock_of(currency), view.cached(TermsVersions)
    terms = (current := versions.in_force(currency, now_ns)).terms
    lender = view.parties.account(ledger, "paybill", terms.lender) if terms else 0
    accounts = view.cached(SubAccounts).of_each(wallets, AccountKind.DEBT)
    changed_ns = np.maximum(rows[:, Column.PIN_SET_NS], (rows[:, Column.TIER] >> SIM_SHIFT) * NS)
    cool_down_ns = terms.cool_down_hours * HOUR_NS if terms else 0
    first_due_ns = current.due_ns(clock, clock.day_number(now_ns))
    found = []
    for wallet, account, owes, consent, limit, since_ns in zip(
        numbers, accounts.tolist(), each_owed_minor(store, accounts).tolist(), CONSENT.read_each(store, numbers),
        LIMIT.read_each(store, numbers), changed_ns.tolist(), strict=True,
    ):  # fmt: skip
        has_opted_in = consent.has_opted_in and consent.lender == lender
        limit_minor = min(limit.limit_minor, terms.limit_max_minor) if terms and limit.lender == lender else 0
        debt = view.cached(KnownDebts).totals(account, clock) if owes else _NO_DEBT
        agreed, due_ns, left_minor = current, first_due_ns, limit_minor
        if debt.first:
            agreed = debt.agreed(versions, currency)
            due_ns = agreed.due_ns(clock, debt.first.day)
            left_minor = 0 if debt.is_full or debt.lender != lender else max(limit_minor - debt.owed_minor, 0)
        if not has_opted_in or now_ns >= due_ns or (cool_down_ns and now_ns < since_ns + cool_down_ns):
            left_minor = 0
        overdue = days_overdue(clock, due_ns, now_ns) if now_ns >= due_ns else 0
        found.append(CustomerOverdraft(
            wallet, currency, terms, lender, account, debt, due_ns, overdue, has_opted_in, limit_minor,
            left_minor, agreed,
        ))  # fmt: skip
    return found


class LoanBookPage:
    """Reports how one page of customers' debts changed in a period. Empty `lenders` means all.

    A change counts when it was posted, as in the trial balance, so the amounts of a past period never change.
    """

    def __init__(self, view: LedgerView, request: pb.GetLoanBookRequest, lenders: Collection[int]) -> None:
        self._view, self._request, self._lenders, self._entries = view, request, lenders, 0
        self._currency = CURRENCIES[request.currency]
        self._lender_now = lender_of(view.store, terms_now(view, request.currency))

    async def read(self) -> pb.GetLoanBookResponse:
        index, after = self._view.cached(SubAccounts), self._request.after_account_number
        accounts, after = index.page(AccountKind.DEBT, self._currency.number, after, LOAN_BOOK_ACCOUNTS_MAX)
        response = pb.GetLoanBookResponse(next_after_account_number=after)
        for wallet, account in zip(index.owners_of(accounts).tolist(), accounts.tolist(), strict=True):
            response.lines.extend(self._lines(wallet, await self._debts(account)))
            if self._entries >= ENTRIES_IN_PAGE:
                response.next_after_account_number = wallet
                break
        return response

    async def _debts(self, account: int) -> list[Debt]:
        """Return the debts that were open at any time of the period, without their later changes."""
        debts, entries = [], list[DebtChange]()
        for change, before_minor in changes_of(self._view.store.moves(account), self._currency.clock):
            self._entries += 1
            if not self._entries % ENTRIES_IN_TURN_MAX:
                await asyncio.sleep(0)
            if change.time_ns < self._request.from_time_ns and not before_minor + change.amount_minor:
                break
            if change.time_ns < self._request.to_time_ns:
                entries.append(change)
            if entries and not before_minor:
                debts.append(Debt.of(entries[::-1]))
                entries = []
        return debts

    def _lines(self, wallet: int, debts: list[Debt]) -> Iterator[pb.LoanBookLine]:
        parties, by_lender = self._view.parties, dict[int, pb.LoanBookLine]()
        for debt in debts:
            lender = debt.lender or self._lender_now
            if not self._lenders or lender in self._lenders:
                self._add(by_lender.setdefault(lender, pb.LoanBookLine(account_number=wallet)), debt)
        for lender, line in by_lender.items():
            line.msisdn, line.name = parties.handle_of(wallet, "msisdn"), parties.name_of(wallet)
            line.lender_name = parties.name_of(lender)
            yield line

    def _add(self, line: pb.LoanBookLine, debt: Debt) -> None:
        for one in debt.entries:
            if one.time_ns < self._request.from_time_ns:
                line.opening_minor += one.amount_minor
            elif field := _LOAN_BOOK_FIELDS.get((one.code, one.amount_minor > 0)):
                setattr(line, field, getattr(line, field) + abs(one.amount_minor))
            else:
                line.adjusted_minor += one.amount_minor
        if debt.owed_minor:
            clock, agreed = self._currency.clock, debt.agreed(self._view.cached(TermsVersions), self._currency.letters)
            end_ns = min(self._request.to_time_ns - 1, self._view.time_ns())
            line.closing_minor = debt.owed_minor
            line.days_overdue = days_overdue(clock, agreed.due_ns(clock, debt.entries[0].day), end_ns)
