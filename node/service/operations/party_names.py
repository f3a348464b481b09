"""Keeps customers' names out of the API's stored records, and adds them again when a record is shown.

A record such as a batch of salaries names many customers. It stores only their account numbers, so that each name
exists once, in its account's profile, where it is encrypted and can be erased.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeVar

from kibubu.business.v1.accounts_pb2 import BatchRow, Bill, Consent, StoredBatchPart, StoredBill, StoredConsent
from kibubu.business.v1.callbacks_pb2 import Delivery, Event
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.operations_pb2 import Operation

from node.ledger.columns import AccountKind, Column
from node.ledger.ruleset import SAFEGUARDS
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import LedgerStore

Named = Operation | Consent | Bill | BatchRow | StoredConsent | StoredBill | StoredBatchPart
N = TypeVar("N", bound=Named)
_CUSTOMER = int(AccountKind.CUSTOMER)


def is_looked_up(store: LedgerStore, account: int) -> bool:
    """Return whether records omit this account's name. During an upgrade they keep it, because older nodes need it."""
    exists = 0 < account <= store.accounts_total
    return exists and store.rules >= SAFEGUARDS and store.columns.item(account, Column.KIND) == _CUSTOMER


def without_names(store: LedgerStore, record: N) -> N:
    """Return the record as it is stored. The argument is not changed."""
    copy = type(record)()
    copy.CopyFrom(record)  # type: ignore[arg-type]
    for party in _parties(copy):
        if party.name and is_looked_up(store, party.account_number):
            party.name = ""
    if isinstance(copy, Operation) and is_looked_up(store, copy.account.party.account_number):
        copy.account.name = ""
    return copy


def current_name(view: LedgerView, party: Party) -> str:
    """Return the name of a party in a stored record."""
    return view.parties.name_of(party.account_number) if is_looked_up(view.store, party.account_number) else party.name


def add_names(view: LedgerView, record: N) -> N:
    """Put the customers' current names into a record, and return it. They replace any that were stored."""
    for party in _parties(record):
        if is_looked_up(view.store, party.account_number):
            party.name = view.parties.name_of(party.account_number)
    if isinstance(record, Operation) and is_looked_up(view.store, record.account.party.account_number):
        record.account.name = record.account.party.name
    return record


def customers_in(store: LedgerStore, operation: Operation) -> list[int]:
    return [party.account_number for party in _parties(operation) if is_looked_up(store, party.account_number)]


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
    if not account and incoming.payer_name and (paid := view.past.named(incoming.payment_id)) is not None:
        account = int(view.past.paid_by(paid).record["payer_account"])  # An earlier release stored the callback.
    if is_looked_up(view.store, account):
        incoming.payer_name = view.parties.name_of(account) or incoming.payer


def _parties(record: Named) -> Sequence[Party]:
    if isinstance(record, Operation):
        if record.HasField("transaction"):
            payment = record.transaction
            return payment.payer, payment.payee, payment.requester
        return record.account.party, *_parties(record.consent), *_parties(record.bill)
    if isinstance(record, Consent):
        return record.account, record.payee, *record.redeemers
    if isinstance(record, Bill):
        return (record.customer,)
    if isinstance(record, BatchRow):
        return (record.payee,)
    if isinstance(record, StoredBatchPart):
        return [row.payee for row in record.rows]
    return _parties(record.consent if isinstance(record, StoredConsent) else record.bill)
