"""Keeps each customer's consent and limit, and works out how much a customer may borrow."""

from __future__ import annotations

from functools import partial

from kibubu.overdraft.v1 import overdraft_pb2 as pb

from kibubu_client.country_clock import clock_of
from node.ledger.columns import AccountKind, Column
from node.ledger.tiers import NS
from node.ledger.usage import SIM_SHIFT
from node.service.accounts.sub_accounts import SubAccounts
from node.service.payments.view import LedgerView
from node.service.products.overdraft.debts import read_debt
from node.service.products.overdraft.terms import TERMS
from node.service.records.codecs import NUMBER_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType

_HOUR_NS = 3_600 * NS


class Consent(JsonRecord, frozen=True, kw_only=True):
    """A customer's choice. It does not pass to another lender."""

    lender: int = 0
    has_opted_in: bool = False


class Limit(JsonRecord, frozen=True, kw_only=True):
    lender: int = 0
    limit_minor: int = 0


CONSENT = RecordType("overdraft-consent", NUMBER_KEY, versioned_json(Consent))  # by wallet
LIMIT = RecordType("overdraft-limit", NUMBER_KEY, versioned_json(Limit))  # by wallet


class CustomerOverdraft:
    """One wallet's overdraft at one moment."""

    def __init__(self, view: LedgerView, wallet: int, now_ns: int) -> None:
        store, self._view, self._now_ns, self.wallet = view.store, view, now_ns, wallet
        self.currency = currency = view.tariffs.currency_of(ledger := store.columns.item(wallet, Column.LEDGER))
        clock, terms_at = clock_of(currency), partial(view.cached(TERMS).in_force, currency)
        self.terms = terms = terms_at(now_ns)
        self.lender = lender = view.parties.account(ledger, "paybill", terms.lender) if terms else 0
        self.debt_account = view.cached(SubAccounts).of(wallet, AccountKind.DEBT)
        self.debt = read_debt(store, self.debt_account, clock)
        self.due_ns = self.debt.due_ns(clock, terms_at, clock.day_number(now_ns))
        consent, limit = CONSENT.read_or_empty(store, wallet), LIMIT.read_or_empty(store, wallet)
        self.has_opted_in = consent.has_opted_in and consent.lender == lender
        self.limit_minor = min(limit.limit_minor, terms.limit_max_minor) if terms and limit.lender == lender else 0

    @property
    def available_minor(self) -> int:
        """What the customer may borrow now, if the lender has the funds."""
        if self.terms is None or not self.has_opted_in or self._now_ns >= self.due_ns:
            return 0
        if self.debt.is_full or (self.debt.entries and self.debt.lender != self.lender):
            return 0
        row = self._view.store.columns[self.wallet]
        changed_ns = max(int(row[Column.PIN_SET_NS]), (int(row[Column.TIER]) >> SIM_SHIFT) * NS)
        if self.terms.cool_down_hours and self._now_ns < changed_ns + self.terms.cool_down_hours * _HOUR_NS:
            return 0
        return max(self.limit_minor - self.debt.owed_minor, 0)

    def described(self) -> pb.Overdraft:
        parties, debt = self._view.parties, self.debt
        return pb.Overdraft(
            account_number=self.wallet, msisdn=parties.handle_of(self.wallet, "msisdn"),
            name=parties.name_of(self.wallet), currency=self.currency,
            lender_name=parties.name_of(debt.lender or self.lender), has_opted_in=self.has_opted_in,
            limit_minor=self.limit_minor, available_minor=self.available_minor, owed_minor=debt.owed_minor,
            borrowed_minor=debt.borrowed_minor, fees_minor=debt.fees_minor,
            due_time_ns=self.due_ns if debt.entries else 0, is_overdue=self._now_ns >= self.due_ns,
            debt_account_number=self.debt_account,
        )  # fmt: skip
