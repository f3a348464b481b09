"""Stores what a business's request says about people apart from its operation, encrypted with their keys.

Few operations have such details, so the others are read and written without any decryption.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from functools import partial
from operator import attrgetter

from kibubu.business.v1.operations_pb2 import Operation, PersonalContext
from msgspec import field
from msgspec.structs import replace

from node.ledger.ruleset import SAFEGUARDS
from node.service.operations.party_names import is_looked_up
from node.service.records.codecs import BYTES_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.personal_data import Fields

_NOTES = (
    "order.change_account.status_note", "order.change_account.holder_note",
    "account.status_note", "account.holder.note",
)  # fmt: skip


class Details(JsonRecord, frozen=True):
    """An operation's personal details. A text belongs to the given account or, if that is 0, to the registration."""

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
