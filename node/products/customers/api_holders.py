"""Describes an account, or a pending registration, as a business may see it through the API."""

from __future__ import annotations

from functools import partial

from kibubu.business.v1 import accounts_pb2 as pb
from kibubu.business.v1.common_pb2 import REASON_NOT_FOUND, Party
from kibubu.business.v1.keys_pb2 import RIGHT_READ, Key
from msgspec import Struct
from msgspec.structs import replace

from node.ledger.columns import AccountFlag, Column
from node.ledger.usage import TIER_MASK
from node.products.customers.registration_state import CustomerStates
from node.service.accounts.customer_records import Customer, Registration
from node.service.operations import account_lookup
from node.service.operations.refusals import RefusedError
from node.service.records.codecs import TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType
from node.storage.books.personal_data import Fields

_REGISTRATION_KEY_CHARACTERS = 32


class Notes(JsonRecord, frozen=True):
    """What the business that manages an account has recorded about it, keyed by `Subject.notes_key`."""

    operation_id: bytes = b""  # the operation that registered the customer
    status_note: str = ""
    id_check: int = 0
    checked_by: str = ""
    holder_note: str = ""
    tier: int = 0  # the KYC tier that the business last chose


def _personal(fields: Fields, key: str, notes: Notes) -> Notes:
    is_registration = len(key) == _REGISTRATION_KEY_CHARACTERS
    convert = (
        partial(fields.of_registration, bytes.fromhex(key)) if is_registration else partial(fields.of_account, int(key))
    )
    return replace(notes, status_note=convert(notes.status_note), holder_note=convert(notes.holder_note))


NOTES = RecordType("account_notes", TEXT_KEY, versioned_json(Notes), personal=_personal)


class Subject(Struct, frozen=True):
    """The account, or the pending registration, that an API request is about."""

    party: Party
    currency: str
    customer: Customer | None
    waiting: Registration | None = None  # set if the account has not been opened yet

    @property
    def account(self) -> int:
        return self.party.account_number

    @property
    def notes_key(self) -> str:
        return self.customer.registration_id.hex() if self.customer is not None else str(self.account)

    def is_looked_after_by(self, key: Key) -> bool:
        """Return whether the account is one of the key's own, or was registered by the key's agent."""
        agent = self.customer.agent_account if self.customer is not None else 0
        return any(own.account_number in (self.account, agent) for own in key.accounts)


class Holders:
    def __init__(self, states: CustomerStates) -> None:
        self._states, self._view = states, states.view

    async def get_account(self, key: Key, request: pb.GetAccountRequest) -> pb.GetAccountResponse:
        subject = self.find(key, request.account, request.currency)
        if request.needs_balance:
            account_lookup.require_reading(self._view, key, subject.account)
        account = self.described(subject)
        if RIGHT_READ in key.rights and subject.is_looked_after_by(key):
            self.add_notes(account, subject)
        if account_lookup.may_read(self._view, key, subject.account):
            account.balance.CopyFrom(self._balance(subject.account))
        return pb.GetAccountResponse(account=account)

    def find(self, key: Key, party: Party, currency: str = "") -> Subject:
        if (found := account_lookup.find(self._view, key, party, currency)) is not None:
            account = found.account_number
            return Subject(found, account_lookup.currency_of(self._view, account), self._states.customer(account))
        for own in key.accounts if party.kind == "msisdn" and not party.also else ():
            waiting = self._states.registration(self._states.phone(own.currency, party.number))
            if waiting is not None and waiting.customer.agent_account == own.account_number:
                named = Party(kind="msisdn", number=waiting.customer.msisdn, name=waiting.customer.name)
                return Subject(named, own.currency, waiting.customer, waiting)
        raise RefusedError(REASON_NOT_FOUND, "account", "there is no such account")

    def described(self, subject: Subject) -> pb.Account:
        """Return the details of the account that any business may see."""
        flags, status = self._states.column(subject.account, Column.FLAGS), pb.ACCOUNT_STATUS_OPEN
        if subject.waiting is not None:
            status = pb.ACCOUNT_STATUS_REGISTERED
        elif flags & AccountFlag.CLOSED:
            status = pb.ACCOUNT_STATUS_CLOSED
        elif flags & AccountFlag.FROZEN:
            status = pb.ACCOUNT_STATUS_FROZEN
        return pb.Account(party=subject.party, name=subject.party.name, currency=subject.currency, status=status)

    def notes(self, subject: Subject) -> Notes:
        return NOTES.read_or_empty(self._view.store, subject.notes_key)

    def add_notes(self, account: pb.Account, subject: Subject) -> None:
        notes, customer, holder = self.notes(subject), subject.customer, account.holder
        account.status_note, account.operation_id = notes.status_note, notes.operation_id
        account.create_time_ns = self._states.column(subject.account, Column.CREATED_NS)
        holder.tier, holder.checked_by, holder.note = self.tier(subject), notes.checked_by, notes.holder_note
        if customer is not None:
            holder.id_kind, account.create_time_ns = customer.identity.id_kind, customer.register_time_ns
            holder.id_check = pb.IdCheck.ValueType(notes.id_check) or pb.ID_CHECK_VERIFIED  # The agent saw the ID.

    def tier(self, subject: Subject) -> int:
        if subject.waiting is not None:
            return subject.waiting.customer.tier
        return self._states.column(subject.account, Column.TIER) & TIER_MASK

    def _balance(self, account: int) -> pb.Balance:
        row = self._view.store.applied_row(account).tolist()
        current_minor, reserved_minor = (
            row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED],
            row[Column.DEBITS_PENDING],
        )
        return pb.Balance(
            current_minor=current_minor, reserved_minor=reserved_minor, available_minor=current_minor - reserved_minor
        )
