"""Finds the parties of payments: accounts by handle, names by account, the operator's accounts and outside parties.

Every payment needs the look-ups of accounts, so they are cached.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from kibubu.payments.v1 import payments_pb2

from kibubu_client.phones import normalised
from node.ledger.columns import SUB_ACCOUNT_KINDS, AccountKind, Column
from node.ledger.history import Profile
from node.payments import fee_policies
from node.payments.kinds import BUSINESS_KEYS, KindTerms
from node.payments.tariffs import Tariffs
from node.service.fraud.rules import Listed
from node.service.limits import HANDLES_REMEMBERED_MAX, NAMES_REMEMBERED_MAX
from node.service.settings.tariffs import usable_tax_account
from node.storage.books.ledger_store import LedgerStore, StoredPayment

_INTERNAL = frozenset({*range(AccountKind.ISSUANCE, AccountKind.OTHER), *SUB_ACCOUNT_KINDS})


class PaymentParties:
    def __init__(self, store: LedgerStore, tariffs: Tariffs) -> None:
        self._store = store
        self._tariffs = tariffs
        self._operators: dict[int, tuple[int, int]] = {}  # The fee and excise duty accounts of each ledger.
        self._profiles: dict[int, Profile | None] = {}  # Valid until any profile changes.
        self._profiles_version = -1
        self._bearers: dict[int, str] = {}  # Valid until any biller or profile changes.
        self._bearers_version = (-1, -1)
        self._handles: dict[tuple[int, str, str], int] = {}  # Valid until any handle is removed.
        self._handles_version = -1
        self._listed: tuple[Sequence[Listed], object, dict[int, list[Listed]]] = (), None, {}

    def account(self, ledger: int, key: str, value: str) -> int:
        """Return the account with this handle, or 0."""
        if not value:
            return 0
        handle = (ledger, key, value)
        if self._handles_version != self._store.handles_version:
            self._handles_version = self._store.handles_version
            self._handles.clear()
        number = self._handles.get(handle, 0)
        if not number:
            number = self._store.account_by_handle(ledger, key, value)
            if number:
                if len(self._handles) >= HANDLES_REMEMBERED_MAX:
                    self._handles.clear()
                self._handles[handle] = number
        return number

    def by_keys(self, ledger: int, keys: Sequence[str], value: str) -> int:
        return next((number for key in keys if (number := self.account(ledger, key, value))), 0)

    def customer(self, currency: str, msisdn: str) -> int:
        """Return the account of a phone number in any format, or 0."""
        return self.account(self._tariffs.ledger_of(currency), "msisdn", normalised(msisdn, currency))

    def by_phone(self, ledger: int, number: str) -> int:
        """Return the account of a phone number, trying it first exactly as given."""
        return self.account(ledger, "msisdn", number) or self.customer(self._tariffs.currency_of(ledger), number)

    def caller(self, ledger: int, keys: Sequence[str], payment: payments_pb2.Payment, known: int) -> tuple[str, int]:
        """Return the payer's handle and account. The payer is named by one of these keys, or else by phone number.

        `known` is the account if it must not be looked up, or 0.
        """
        if keys and payment.payer:
            return payment.payer, known or self.by_keys(ledger, keys, payment.payer)
        msisdn = normalised(payment.payer_msisdn, payment.currency)
        return msisdn, known or self.account(ledger, "msisdn", msisdn)

    def system(self, ledger: int, name: str) -> int:
        """Return an account of the operator, such as `KES/fees`."""
        return self.account(ledger, "system", f"{self._tariffs.currency_of(ledger)}/{name}")

    def payee(self, ledger: int, terms: KindTerms, payee: str) -> int:
        if terms.payee_system:
            return self.system(ledger, terms.payee_system) if payee else 0
        return self.account(ledger, terms.payee_key, payee)

    def operators(self, ledger: int) -> tuple[int, int]:
        """Return the accounts for fees and for excise duty. A missing account is 0."""
        if (found := self._operators.get(ledger)) is None:
            found = self.system(ledger, "fees"), self.system(ledger, "excise")
            if all(found):
                self._operators[ledger] = found
        return found

    def bearer(self, account: int) -> str:
        """Return who pays the fee on payments to this merchant, or an empty string if the merchant has not chosen."""
        version = self._store.kind_version(fee_policies.BILLER_KIND), self._store.profiles_version
        if self._bearers_version != version or len(self._bearers) >= NAMES_REMEMBERED_MAX:
            self._bearers_version = version
            self._bearers.clear()
        found = self._bearers.get(account)
        if found is None:
            found = self._bearers[account] = self._find_bearer(account)
        return found

    def _find_bearer(self, account: int) -> str:
        profile = self._store.stored_profile(account) if account else None
        currency = self._tariffs.currency_of(int(self._store.columns[account, Column.LEDGER]))
        for handle, number in profile.handles if profile is not None else ():
            if handle in fee_policies.HANDLES:
                key = fee_policies.biller_key_of(currency, handle, number)
                if (document := self._store.document(fee_policies.BILLER_KIND, key)) is not None:
                    return fee_policies.parse_biller(document.body)
        return ""

    def tax_account(self, ledger: int, name: str) -> int:
        return usable_tax_account(self._store, self.system(ledger, name))

    def listed(self, lists: Sequence[Listed]) -> dict[int, list[Listed]]:
        """Group fraud list entries by account, in every currency that has a tariff. Do not change the result.

        Every batch of payments needs this, so it is cached. A profile changes whenever one of its handles does.
        """
        if not lists:
            return {}
        version = self._store.settled_profiles_version(), self._tariffs.ledgers
        known_lists, known_version, found = self._listed
        if known_lists is not lists or known_version != version:
            found = {}
            for entry in lists:
                for ledger in self._tariffs.ledgers:
                    if account := self.by_phone(ledger, entry.msisdn):
                        found.setdefault(account, []).append(entry)
            self._listed = lists, version, found
        return found

    def kind_of(self, account: int) -> int:
        return int(self._store.columns.item(account, Column.KIND))

    def profile_of(self, account: int) -> Profile | None:
        stored = self._stored_profile_of(account)
        return self._store.personal.profile(account, stored) if stored is not None else None

    def _stored_profile_of(self, account: int) -> Profile | None:
        """Return an account's profile with its name still encrypted.

        Safe on any thread: a read from before a change goes into the old cache.
        """
        version = self._store.profiles_version
        if self._profiles_version != version or len(self._profiles) >= NAMES_REMEMBERED_MAX:
            self._profiles, self._profiles_version = {}, version
        known = self._profiles
        if account not in known:
            known[account] = self._store.stored_profile(account) if account else None
        return known[account]

    def name_of(self, account: int) -> str:
        profile = self._stored_profile_of(account)
        return self._store.personal.name(account, profile.name) if profile is not None else ""

    def shown(self, account: int) -> tuple[str, str]:
        """Return the name and number to show a customer. A business's phone and the operator's accounts stay hidden."""
        if self.kind_of(account) in _INTERNAL or self.handle_of(account, "system"):
            return "", ""
        number = self.handle_of(account, *BUSINESS_KEYS) or self.handle_of(account, "msisdn")
        return self.name_of(account) or number, number

    def language_of(self, account: int) -> str:
        profile = self._stored_profile_of(account)
        return profile.language if profile is not None else ""

    def has_phone(self, account: int, msisdn: str) -> bool:
        profile = self._stored_profile_of(account)
        return profile is not None and ("msisdn", msisdn) in profile.handles

    def handle_of(self, account: int, *keys: str) -> str:
        """Return the account's first handle with one of these keys, or an empty string."""
        profile = self._stored_profile_of(account)
        for name, value in profile.handles if profile is not None else ():
            if name in keys:
                return value
        return ""


class OutsideParty(NamedTuple):
    """The party of a payment who has no account here, such as the holder of a bank account.

    The ledger knows only the partner's account. A product that keeps the party's details registers a function to read
    them.
    """

    name: str
    number: str  # a phone, meter or account number
    institution: str
    institution_name: str
    note: str = ""  # the payer's own reference
    receive_minor: int = 0  # what the party gets, if a quote promised it
    receive_currency: str = ""
    is_payer: bool = False

    def add_to(self, answer: payments_pb2.Outcome | payments_pb2.QuotePaymentResponse) -> None:
        answer.institution_name = self.institution_name
        if not self.is_payer:
            answer.payee_name = self.name or self.number
            answer.payee_amount_minor, answer.payee_currency = self.receive_minor, self.receive_currency


PartyFinder = Callable[[LedgerStore, StoredPayment], OutsideParty | None]
PARTY_FINDERS: dict[int, PartyFinder] = {}  # by payment kind


def outside_party(store: LedgerStore, stored: StoredPayment) -> OutsideParty | None:
    """Return the payment's outside party, or None if it has none or was refused before its details were stored."""
    find = PARTY_FINDERS.get(int(stored.record["kind"]))
    return find(store, stored) if find is not None else None
