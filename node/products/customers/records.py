"""Reads a phone's account, profile, pending registration and PIN reset, and logs the decisions that change them.

The records, commands and response of one decision go into one log entry. Every USSD session requests the profile, so
the profile reads no account history.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date
from functools import partial

from kibubu.customers.v1 import customers_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec import Struct
from msgspec.structs import replace

from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import normalised
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.statuses import PaymentStatus
from node.ledger.tiers import DAY_S, NS
from node.ledger.usage import LAST_OUT, SIM_SHIFT
from node.payments import pin as pin_rules
from node.service.accounts import status
from node.service.accounts.customer_records import (
    ANSWER,
    CUSTOMER,
    ID_CLAIMS,
    PIN_RESET,
    REGISTRATION,
    Answer,
    Claim,
    Customer,
    IdClaims,
    Identity,
    PinReset,
    Registration,
)
from node.service.accounts.customer_settings import NOTHING_OFFERED, CustomerSettings
from node.service.accounts.identity import ID_KINDS, read_id_number
from node.service.accounts.status import SHUT, account_of
from node.service.limits import ID_TRIES_MAX, RESET_BARRED_DAYS, RESET_READY_DAYS
from node.service.payments.usage import usage_of
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.guard import Guard
from node.service.settings.key_ring import keyed_hash
from node.storage.books.ledger_store import LedgerStore

DAY_NS = DAY_S * NS
_LOCKED, _TEMPORARY = int(AccountFlag.PIN_LOCKED), int(AccountFlag.PIN_TEMPORARY)
_BUSINESSES = (AccountKind.TILL, AccountKind.PAYBILL)
AUTHOR = "kibubu"
ID_USED = Answer(PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT)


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
        self.prefetched_rows: dict[int, list[int]] = {}  # rows that a caller has prefetched, by account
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
        latest_ns = max((self.column(account, Column.TIER) >> SIM_SHIFT) * NS, reset.cancel_time_ns if reset else 0)
        is_recent = latest_ns > 0 and latest_ns > self.view.time_ns() - RESET_BARRED_DAYS * DAY_NS
        return is_recent or bool(self.column(account, Column.FLAGS) & SHUT)

    def _pin_state(self, phone: Phone) -> customers_pb2.PinState.ValueType:
        flags = self.column(phone.account, Column.FLAGS)
        if flags & _LOCKED:
            is_blocked = status.is_blocked(self.store, phone.account)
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
        identities = [Identity(kind, number, "") for kind in ID_KINDS if number]
        found = (claims_on(self.store, one.letters, each) for one in self.store.currencies for each in identities)
        return sorted({self._holder(claim) for claims in found for claim in claims} - {0})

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
        if row := self.prefetched_rows.get(account):
            return row[column]
        return int(self.store.columns.item(account, column)) if account else 0

    def is_dormant(self, account: int) -> bool:
        used = usage_of(self.store.columns[account], self.store.tiers, self.view.time_ns())
        return used is not None and used.is_dormant

    def today(self, currency: str) -> date:
        return CURRENCIES[currency].clock.date_of(self.view.time_ns())


def profile_of(states: CustomerStates, phone: Phone, as_of_ns: int) -> payments_pb2.Profile:
    view, standing, account = states.view, states.of_phone(phone), phone.account
    if not account:
        waiting = states.registration(phone)
        language = waiting.customer.language if waiting is not None else ""
        return payments_pb2.Profile(as_of_ns=as_of_ns, standing=standing, language=language)
    row = states.prefetched_rows.get(account) or view.store.columns[account].tolist()
    kind = row[Column.KIND]
    return payments_pb2.Profile(
        has_account=True,
        is_agent=kind == AccountKind.AGENT,
        is_business=kind in _BUSINESSES,
        language=view.parties.language_of(account),
        pin_state=_pin_state(row),
        has_reserved=row[Column.DEBITS_PENDING] > 0,
        last_pay_time_ns=row[LAST_OUT],
        as_of_ns=as_of_ns,
        standing=standing,
        repeat_window_s=view.repeats.rule_s(account, kind),
    )


def _pin_state(row: list[int]) -> payments_pb2.PinState.ValueType:
    if not pin_rules.stored_verifier(row):
        return payments_pb2.PIN_STATE_NOT_SET
    if row[Column.FLAGS] & _LOCKED:
        return payments_pb2.PIN_STATE_LOCKED
    return payments_pb2.PIN_STATE_TEMPORARY if row[Column.FLAGS] & _TEMPORARY else payments_pb2.PIN_STATE_CHOSEN


class CustomerDecision(Struct, frozen=True):
    """The response to a customer's request, with the records and commands to log for it."""

    answer: Answer
    records: Sequence[raft_pb2.Command] = ()  # from RecordType.command; logged after the other commands
    commands: Sequence[raft_pb2.Command] = ()  # Commands without a request ID are given one.


class Fingerprint(Struct, frozen=True):
    """Identifies a request by keyed hashes, so that nobody can pre-empt the derived IDs or recover an ID number."""

    key: bytes  # hash of the method and the request ID
    content: bytes  # hash of everything that a retry must repeat
    request: tuple[bytes, ...]  # Method, ID and content, for hashing under another PIN key. This is never stored.


def fingerprint_under(request: tuple[bytes, ...], pin_key: bytes) -> Fingerprint:
    key = keyed_hash(pin_key, *request[:2])
    return Fingerprint(key, keyed_hash(pin_key, key, *request[2:]), request)


def refused(status: int) -> CustomerDecision:
    return CustomerDecision(Answer(status))


class DecisionLog:
    """Logs decisions about customers, and finds the original response for a retry.

    A decision is made on the applied state and submitted without awaiting in between. It is rejected, and certainly not
    applied, while another change to the same record or account is in flight. Of many concurrent guesses only one is
    therefore evaluated, and a new PIN can never overtake a block.
    """

    def __init__(self, view: LedgerView, admission: Admission, guard: Guard) -> None:
        self._view, self._admission, self._guard = view, admission, guard

    def fingerprint(self, call: str, request_id: bytes, *content: str) -> Fingerprint:
        """Return the request's fingerprint. Raise InvalidRequestError if the request ID is malformed or zero."""
        if not id_from_bytes(request_id, "request_id"):
            raise InvalidRequestError("request_id: must not be zero")
        request = (call.encode(), request_id, *(part.encode() for part in content))
        return self._view.key_ring.as_before(partial(fingerprint_under, request), self.first_answer)

    def first_answer(self, fingerprint: Fingerprint) -> Answer | None:
        first = ANSWER.read(self._view.store, fingerprint.key)
        return first if first is None or first.content == fingerprint.content else ID_USED

    async def answer(self, fingerprint: Fingerprint, decision: CustomerDecision) -> Answer:
        """Log the decision and return its response. A decision that changes nothing is not logged.

        Raises a ServiceError if the decision cannot be logged.
        """
        if decision.records or decision.commands:
            kept = replace(decision.answer, content=fingerprint.content, answer_time_ns=self._view.time_ns())
            records = [*decision.records, ANSWER.command(fingerprint.key, kept)]
            await self.write(fingerprint.key, replace(decision, records=records))
        return decision.answer

    async def write(self, seed: bytes, decision: CustomerDecision) -> None:
        """Log the decision's commands and records in one entry. Missing request IDs are derived from `seed`."""
        commands = [*decision.commands, *decision.records]
        for number, command in enumerate(commands):
            command.request_id = command.request_id or keyed_hash(self._view.pin_key, seed, b"command %d" % number)
        subjects = {_subject(command) for command in commands} - {0}
        if any(_subject(other) in subjects for other in self._admission.unapplied_commands()):
            raise self._guard.queue_full(
                "pin", "another request about this customer is in progress; nothing was applied, so try again"
            )
        await self._admission.submit(commands=commands)


def _subject(command: raft_pb2.Command) -> tuple[str, str] | int:
    if not command.HasField("put_document"):
        return account_of(command)
    put = command.put_document
    return int(put.key) if put.kind == CUSTOMER.name else (put.kind, put.key)
