"""Keeps each customer's consent and limit, and works out how much a customer may borrow."""

from __future__ import annotations

import numpy as np
from kibubu.overdraft.v1 import overdraft_pb2 as pb
from msgspec import Struct
from msgspec.structs import replace

from kibubu_client.country_clock import clock_of
from node.ledger.columns import AccountKind, Column
from node.ledger.history import Int64s
from node.ledger.tiers import NS
from node.ledger.usage import SIM_SHIFT
from node.products.overdraft.debts import Debt, days_overdue, each_owed_minor, read_debt
from node.products.overdraft.terms import NumberedTerms, OverdraftTerms, TermsVersions
from node.service.accounts.sub_accounts import SubAccounts
from node.service.payments.parties import PaymentParties
from node.service.payments.view import LedgerView
from node.service.records.codecs import NUMBER_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, RecordVersion, never

_HOUR_NS = 3_600 * NS
_NO_DEBT = Debt(())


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
    debt: Debt
    due_ns: int
    days_overdue: int
    has_opted_in: bool
    limit_minor: int
    available_minor: int  # what the customer may borrow now, if the lender has the funds
    agreed: NumberedTerms  # what prices the debt, or a new one; `terms` are those in force now
    write_off: RecordVersion[WriteOff] | None = None  # the latest; only `overdraft_of` reads it

    @property
    def is_overdue(self) -> bool:
        return self.days_overdue > 0

    def described(self, parties: PaymentParties) -> pb.Overdraft:
        debt = self.debt
        return pb.Overdraft(
            account_number=self.wallet, msisdn=parties.handle_of(self.wallet, "msisdn"),
            name=parties.name_of(self.wallet), currency=self.currency,
            lender_name=parties.name_of(debt.lender or self.lender), has_opted_in=self.has_opted_in,
            limit_minor=self.limit_minor, available_minor=self.available_minor, owed_minor=debt.owed_minor,
            borrowed_minor=debt.borrowed_minor, fees_minor=debt.fees_minor,
            due_time_ns=self.due_ns if debt.entries else 0, is_overdue=self.is_overdue,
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
    cool_down_ns, first_due_ns = (
        terms.cool_down_hours * _HOUR_NS if terms else 0,
        current.due_ns(clock, clock.day_number(now_ns)),
    )
    found = []
    for wallet, account, owes, consent, limit, since_ns in zip(
        numbers, accounts.tolist(), each_owed_minor(store, accounts).tolist(), CONSENT.read_each(store, numbers),
        LIMIT.read_each(store, numbers), changed_ns.tolist(), strict=True,
    ):  # fmt: skip
        has_opted_in = consent.has_opted_in and consent.lender == lender
        limit_minor = min(limit.limit_minor, terms.limit_max_minor) if terms and limit.lender == lender else 0
        debt, due_ns, left_minor = read_debt(store, account, clock) if owes else _NO_DEBT, first_due_ns, limit_minor
        agreed = current
        if debt.entries:
            agreed = debt.agreed(versions, currency)
            due_ns = agreed.due_ns(clock, debt.entries[0].day)
            left_minor = 0 if debt.is_full or debt.lender != lender else max(limit_minor - debt.owed_minor, 0)
        if not has_opted_in or now_ns >= due_ns or (cool_down_ns and now_ns < since_ns + cool_down_ns):
            left_minor = 0
        overdue = days_overdue(clock, due_ns, now_ns) if now_ns >= due_ns else 0
        found.append(CustomerOverdraft(
            wallet, currency, terms, lender, account, debt, due_ns, overdue, has_opted_in, limit_minor,
            left_minor, agreed,
        ))  # fmt: skip
    return found
