"""Keeps customers' names and other personal data out of the API's stored records, and adds them when one is shown.

A record such as a batch of salaries names many customers. It stores only their account numbers, so that each name
exists once, in its account's profile, where it is encrypted and can be erased.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from functools import partial
from operator import attrgetter

from kibubu.business.v1.accounts_pb2 import Account, BatchRow, Bill, Consent, StoredBatchPart, StoredBill, StoredConsent
from kibubu.business.v1.callbacks_pb2 import Delivery, Event
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.operations_pb2 import Operation, PersonalContext
from msgspec import field
from msgspec.structs import replace

from node.ledger.columns import AccountKind
from node.ledger.ruleset import SAFEGUARDS
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.personal_data import Fields

Named = Operation | Consent | Bill | BatchRow | StoredConsent | StoredBill | StoredBatchPart
_CUSTOMER = int(AccountKind.CUSTOMER)
_NOTES = (
    "order.change_account.status_note", "order.change_account.holder_note",
    "account.status_note", "account.holder.note",
)  # fmt: skip


def is_looked_up(store: LedgerStore, account: int) -> bool:
    """Return whether records omit this account's name. During an upgrade they keep it, because older nodes need it."""
    return store.account_kind(account) == _CUSTOMER and store.rules >= SAFEGUARDS


def remove_names[N: Named](store: LedgerStore, record: N) -> N:
    """Remove the customers' names from a record, and return it."""
    for holder, _ in _customers(store, record):
        holder.name = ""
    return record


def _customers(store: LedgerStore, record: Named) -> list[tuple[Party | Account, int]]:
    """Return the parts of a record whose names are looked up, each with its customer's account number."""
    if store.rules < SAFEGUARDS:
        return []
    found: list[tuple[Party | Account, int]] = [
        (one, number) for one in _parties(record) if store.account_kind(number := one.account_number) == _CUSTOMER
    ]
    if isinstance(record, Operation) and record.HasField("account"):
        number = record.account.party.account_number
        if is_looked_up(store, number):
            found.append((record.account, number))
    return found


def current_name(view: LedgerView, party: Party) -> str:
    """Return the name of a party in a stored record."""
    return view.parties.name_of(party.account_number) if is_looked_up(view.store, party.account_number) else party.name


def add_names[N: Named](view: LedgerView, record: N) -> N:
    """Put the customers' current names into a record, and return it. They replace any that were stored."""
    for holder, account in _customers(view.store, record):
        holder.name = view.parties.name_of(account)
    return record


def customers_in(store: LedgerStore, operation: Operation) -> list[int]:
    return [number for holder, number in _customers(store, operation) if isinstance(holder, Party)]


def remove_payer_name(store: LedgerStore, delivery: Delivery) -> None:
    """Remove a customer's name from a callback about an incoming payment, before the callback is stored."""
    event = delivery.event
    incoming = event.validation if event.HasField("validation") else event.confirmation
    if is_looked_up(store, incoming.payer_account):
        incoming.payer_name, delivery.customer_accounts[:] = "", [incoming.payer_account]


def add_payer_name(view: LedgerView, event: Event) -> None:
    """Put the paying customer's current name into a stored callback."""
    incoming = event.validation if event.HasField("validation") else event.confirmation
    account = incoming.payer_account
    if not account and incoming.payer_name and (paid := view.history.named(incoming.payment_id)) is not None:
        account = int(view.history.paid_by(paid).record["payer_account"])  # An earlier release stored the callback.
    if is_looked_up(view.store, account):
        incoming.payer_name = view.parties.name_of(account) or incoming.payer


def _parties(record: Named) -> Sequence[Party]:
    if isinstance(record, Operation):
        if record.HasField("transaction"):
            payment = record.transaction
            sides = payment.payer, payment.payee
            return (*sides, payment.requester) if payment.HasField("requester") else sides
        return record.account.party, *_parties(record.consent), *_parties(record.bill), *record.order.notice.parties
    if isinstance(record, Consent):
        return record.account, record.payee, *record.redeemers
    if isinstance(record, Bill):
        return (record.customer,)
    if isinstance(record, BatchRow):
        return (record.payee,)
    if isinstance(record, StoredBatchPart):
        return [row.payee for row in record.rows]
    return _parties(record.consent if isinstance(record, StoredConsent) else record.bill)


class Details(JsonRecord, frozen=True):
    """An operation's personal details. A text belongs to the given account or, if that is 0, to the registration.

    They are stored apart from the operation, encrypted with their people's keys. Few operations have such details, so
    the others are read and written without any decryption.
    """

    registration_id: bytes
    payer_account: int = 0
    payee_account: int = 0
    payer: str = ""
    payee: str = ""
    registered_name: str = ""
    shown_name: str = ""  # of a registration that had opened no account yet
    notes: dict[str, str] = field(default_factory=dict)  # the agent's, by their paths in the operation


def _personal(fields: Fields, _: str, details: Details) -> Details:
    of_registration = partial(fields.of_registration, details.registration_id)
    of_payer, of_payee = (
        partial(fields.of_account, account) if account else of_registration
        for account in (details.payer_account, details.payee_account)
    )
    return replace(
        details, payer=of_payer(details.payer), payee=of_payee(details.payee),
        registered_name=of_registration(details.registered_name), shown_name=of_registration(details.shown_name),
        notes={path: of_registration(text) for path, text in details.notes.items()},
    )  # fmt: skip


# by operation ID
DETAILS = RecordType("operation-details", BYTES_KEY, versioned_json(Details), personal=_personal, is_finished=always)


def refused_registration_id(msisdn: str) -> bytes:
    """Return the ID under whose key a phone's refused registrations are encrypted, so that an erasure finds them."""
    return hashlib.blake2b(msisdn.encode(), digest_size=16, person=b"refused").digest()


def take_details(store: LedgerStore, operation: Operation) -> Details | None:
    """Remove a new operation's personal details and return them. During an upgrade, they stay for the older nodes."""
    if operation.HasField("personal_context"):
        operation.personal_context.ClearField("named")  # They have a record of their own.
    if not (operation.registration_id or operation.HasField("personal_context")) or store.rules < SAFEGUARDS:
        return None
    payer, payee = (
        party.account_number if is_looked_up(store, party.account_number) else 0
        for party in (operation.transaction.payer, operation.transaction.payee)
    )
    context, account = operation.personal_context, operation.account
    details = Details(
        operation.registration_id or operation.operation_id, payer or payee, payee or payer, context.payer,
        context.payee, operation.order.register_customer.name, "" if account.party.account_number else account.name,
        {path: text for path in _NOTES if (text := attrgetter(path)(operation))},
    )  # fmt: skip
    operation.ClearField("personal_context")
    if operation.order.HasField("refused") and not operation.registration_id:
        return None  # The request is too malformed to say whose details these are, so they could never be erased.
    _set_texts(operation, details, lambda _: "")
    operation.has_details = True
    return details


def add_details(store: LedgerStore, operation: Operation) -> None:
    """Put an operation's details back for showing it, and remove the fields that are internal."""
    if operation.has_details and (details := DETAILS.read(store, operation.operation_id)) is not None:
        operation.personal_context.CopyFrom(PersonalContext(payer=details.payer, payee=details.payee))
        _set_texts(operation, details, str)
    operation.has_details, operation.registration_id = False, b""


def _set_texts(operation: Operation, details: Details, convert: Callable[[str], str]) -> None:
    names = dict.fromkeys(("account.name", "account.party.name"), details.shown_name)
    for path, text in (details.notes | names | {"order.register_customer.name": details.registered_name}).items():
        if text:  # Setting an absent field would change the kind of the order.
            parent, _, name = path.rpartition(".")
            setattr(attrgetter(parent)(operation), name, convert(text))
