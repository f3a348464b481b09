"""Reads a phone's state: its account, any pending registration or PIN reset, and the options offered to it."""

from __future__ import annotations

from datetime import date

from kibubu.customers.v1 import customers_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec import Struct
from msgspec.structs import replace

from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import normalised
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.tiers import DAY_S, NS
from node.ledger.usage import SIM_SHIFT
from node.service.accounts import blocks
from node.service.accounts.blocks import SHUT
from node.service.accounts.customer_records import (
    CUSTOMER,
    ID_CLAIMS,
    PIN_RESET,
    REGISTRATION,
    Claim,
    Customer,
    IdClaims,
    Identity,
    PinReset,
    Registration,
)
from node.service.accounts.customer_settings import NOTHING_OFFERED, CustomerSettings
from node.service.accounts.identity import ID_KINDS, read_id_number
from node.service.limits import ID_TRIES_MAX, RESET_BARRED_DAYS, RESET_READY_DAYS
from node.service.payments.usage import usage_of
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import LedgerStore

DAY_NS = DAY_S * NS
_LOCKED, _TEMPORARY = int(AccountFlag.PIN_LOCKED), int(AccountFlag.PIN_TEMPORARY)


class Phone(Struct, frozen=True, gc=False):
    currency: str
    msisdn: str  # empty if the number or the currency is invalid
    account: int  # 0 if the number has no account

    @property
    def key(self) -> str:
        return f"{self.currency}/{self.msisdn}"


def claims_on(store: LedgerStore, currency: str, identity: Identity) -> tuple[Claim, ...]:
    """Return every registration that has used an identity document."""
    found = (ID_CLAIMS.read(store, key) for key in _claims_keys(store, currency, identity))
    return next((one.claims for one in found if one is not None), ())


def _claims_keys(store: LedgerStore, currency: str, identity: Identity) -> list[str]:
    """Return the key under which an ID's claims are written, and then the key from before encryption."""
    plain, keys = identity.key(currency), store.personal.keys
    return [plain] if keys is None else [keys.hash("identity", plain.encode()).hex(), plain]


class CustomerStates:
    """Reads the account, registration and PIN state of phones from the ledger."""

    def __init__(self, view: LedgerView) -> None:
        self.view, self.store = view, view.store
        self.rows_at_hand: dict[int, list[int]] = {}  # rows that a caller has prefetched, by account
        self._settings = view.customer_settings

    def settings(self, currency: str) -> CustomerSettings:
        return self._settings[currency]() if currency in self._settings else NOTHING_OFFERED

    def phone(self, currency: str, msisdn: str) -> Phone:
        if currency not in CURRENCIES:
            return Phone("", "", 0)
        digits = normalised(msisdn, currency)
        return Phone(currency, digits, self.view.parties.account(CURRENCIES[currency].number, "msisdn", digits))

    def of(self, currency: str, msisdn: str) -> customers_pb2.Standing:
        return self.of_phone(self.phone(currency, msisdn))

    def of_phone(self, phone: Phone) -> customers_pb2.Standing:
        """Return the phone's PIN state and its registration and reset options.

        This runs at the start of every session.
        """
        settings = self.settings(phone.currency)
        standing = customers_pb2.Standing(pin_state=self._pin_state(phone))
        kind = self.column(phone.account, Column.KIND)
        is_agent = kind == AccountKind.AGENT
        if (is_agent or not standing.pin_state) and settings.offers_registration(by_agent=is_agent):
            standing.may_register = True
            standing.id_kinds.extend(settings.tier_by_id)
        if settings.pin_reset_wait_h and kind == AccountKind.CUSTOMER:
            is_open, reset = standing.pin_state != customers_pb2.PIN_STATE_BLOCKED, self.reset(phone.account)
            has_tries = reset is None or reset.wrong_tries < ID_TRIES_MAX
            standing.resets_by_id = is_open and has_tries and not self.is_reset_barred(phone.account, reset)
            if is_open and reset is not None and reset.ready_time_ns:
                standing.reset_ready_time_ns = reset.ready_time_ns
                standing.reset_is_ready = self.view.time_ns() >= reset.ready_time_ns
        return standing

    def is_reset_barred(self, account: int, reset: PinReset | None) -> bool:
        """Return whether a freeze, a recent SIM swap or a recently cancelled reset rules out a reset by phone.

        Without the last rule, a thief could request resets repeatedly until the owner misses one warning.
        """
        lately_ns = self.view.time_ns() - RESET_BARRED_DAYS * DAY_NS
        return bool(
            self.column(account, Column.FLAGS) & SHUT
            or (self.column(account, Column.TIER) >> SIM_SHIFT) * NS > lately_ns
            or (reset is not None and reset.cancel_time_ns > lately_ns)
        )

    def _pin_state(self, phone: Phone) -> customers_pb2.PinState.ValueType:
        flags = self.column(phone.account, Column.FLAGS)
        if flags & _LOCKED:
            is_blocked = blocks.is_blocked(self.store, phone.account)
            return customers_pb2.PIN_STATE_BLOCKED if is_blocked else customers_pb2.PIN_STATE_LOCKED
        if self.column(phone.account, Column.PIN_SET_NS):
            return customers_pb2.PIN_STATE_TEMPORARY if flags & _TEMPORARY else customers_pb2.PIN_STATE_SET
        if self.registration(phone) is not None:
            return customers_pb2.PIN_STATE_FIRST_DUE
        return customers_pb2.PIN_STATE_NOT_SET if phone.account else customers_pb2.PIN_STATE_UNSPECIFIED

    def registration(self, phone: Phone) -> Registration | None:
        """Return the registration that awaits this phone's first PIN, or None.

        This includes a registration whose account was opened, but whose PIN was not set because the leader failed.
        """
        waiting = REGISTRATION.read(self.store, phone.key)
        if waiting is None:
            return None
        opened = self.store.remembered(waiting.customer.registration_id)
        if phone.account:
            is_its_own = opened is not None and opened.outcome.account_number == phone.account
            is_shut = self.column(phone.account, Column.FLAGS) & (SHUT | _LOCKED)
            return waiting if is_its_own and not is_shut and not self.column(phone.account, Column.PIN_SET_NS) else None
        # Freezing an agent also stops that agent's pending registrations.
        is_stopped = self.column(waiting.customer.agent_account, Column.FLAGS) & SHUT
        return waiting if opened is None and not is_stopped and self.view.time_ns() <= waiting.expire_time_ns else None

    def reset(self, account: int) -> PinReset | None:
        """Return the reset state for the account's current PIN and ID, or None.

        An unfinished reset lapses. Otherwise a later thief could skip the waiting period.
        """
        reset = PIN_RESET.read(self.store, account)
        if reset is None or reset.pin_set_ns != self.column(account, Column.PIN_SET_NS):
            return None
        customer = self.customer(account)
        if customer is None or customer.registration_id != reset.registration_id:
            return None
        has_lapsed = self.view.time_ns() > reset.ready_time_ns + RESET_READY_DAYS * DAY_NS
        return replace(reset, ready_time_ns=0) if has_lapsed else reset

    def customer(self, account: int) -> Customer | None:
        return CUSTOMER.read(self.store, account)

    def id_is_used(self, currency: str, customer: Customer, *, but_by: int = 0) -> bool:
        """Return whether another account uses this ID. An unverified use does not block a customer with a verified
        ID.
        """
        claims = claims_on(self.store, currency, customer.identity)
        holders = {self._holder(one) for one in claims if one.id_was_seen or not customer.id_was_seen}
        return bool(holders - {0, but_by})

    def holders_of(self, typed_id_number: str) -> list[int]:
        """Return the open accounts whose current ID has this number."""
        number = read_id_number(typed_id_number)
        kinds = (
            (one.letters, Identity(kind, number, "")) for one in self.store.currencies for kind in ID_KINDS if number
        )
        return sorted({self._holder(claim) for one in kinds for claim in claims_on(self.store, *one)} - {0})

    def first_account(self, currency: str, account: int) -> int:
        """Return the lowest number among this account and the open accounts that have the same ID."""
        if (customer := self.customer(account)) is None:
            return account
        claims = claims_on(self.store, currency, customer.identity)
        others = {self._holder(one) for one in claims if one.registration_id != customer.registration_id}
        return min({account, *others} - {0})

    def with_claim(self, currency: str, customer: Customer, account: int = 0) -> raft_pb2.Command:
        """Return the command that makes this customer findable by their ID."""
        claim = Claim(customer.registration_id, customer.id_was_seen, account)
        claims = IdClaims((*claims_on(self.store, currency, customer.identity), claim))
        return ID_CLAIMS.command(_claims_keys(self.store, currency, customer.identity)[0], claims)

    def _holder(self, claim: Claim) -> int:
        """Return the claim's account, or 0 if it is closed, was never opened, or now has another KYC record."""
        opened = self.store.remembered(claim.registration_id)
        account = claim.account or (opened.outcome.account_number if opened is not None else 0)
        customer = self.customer(account)
        counts = customer.registration_id == claim.registration_id if customer is not None else not claim.account
        return account if counts and not self.column(account, Column.FLAGS) & AccountFlag.CLOSED else 0

    def column(self, account: int, column: Column) -> int:
        """Return one column of the account's row, or 0 if `account` is 0."""
        if row := self.rows_at_hand.get(account):
            return row[column]
        return int(self.store.columns.item(account, column)) if account else 0

    def is_dormant(self, account: int) -> bool:
        used = usage_of(self.store.columns[account], self.store.tiers, self.view.time_ns())
        return used is not None and used.is_dormant

    def today(self, currency: str) -> date:
        return CURRENCIES[currency].clock.date_of(self.view.time_ns())
