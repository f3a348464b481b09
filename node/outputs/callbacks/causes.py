"""Finds the events in a log entry that cause callbacks.

These are ended operations, operations that a partner has reversed, and payments to a till or paybill that has a
registered URL. An event's offset depends only on the entry, so a new leader can resume in the middle of one.
"""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
from kibubu.business.v1.callbacks_pb2 import Delivery, Incoming
from kibubu.business.v1.operations_pb2 import Operation
from kibubu.raft.v1 import raft_pb2
from msgspec import Struct

from node.ledger.columns import AccountKind, Column
from node.ledger.layout import O_CREDIT_BALANCE, O_DEBIT_BALANCE, O_ORIGINAL
from node.ledger.records import TransferFlag, asked_id
from node.ledger.statuses import PaymentKind, TransferCode
from node.outputs.callbacks.records import RETURNS, VERDICT, Registrations, incoming_between
from node.outputs.feed.single_events import took_effect
from node.products.rails.public import FOLLOW_UP
from node.service.operations import stored as operations
from node.service.operations.personal_data import customers_in
from node.service.operations.stored import OPERATION
from node.service.payments.history import receipt_text, whole_reference
from node.service.payments.parties import outside_party
from node.service.payments.view import LedgerView
from node.storage.batch_codec import OpenBatch
from node.storage.books.ledger_store import StoredPayment
from node.storage.books.replies import is_applied, stored_payment

_OPERATION, _FOLLOW_UP = OPERATION.wire_name, FOLLOW_UP.wire_name
_RELEASES = np.isin(np.arange(1 << 16), (TransferCode.VERDICT, TransferCode.STOP_END, TransferCode.REVERSAL_END))
# these kinds use the reference field for other data
_WITHOUT_REFERENCE = (PaymentKind.REMITTANCE, PaymentKind.REDEEM_VOUCHER)
_TILL, _PAYBILL, _ABROAD = int(AccountKind.TILL), int(AccountKind.PAYBILL), int(PaymentKind.REMITTANCE)
_LINKED = int(TransferFlag.LINKED)


class Cause(Struct, gc=False):
    """An event in a log entry, with the callback delivery that it causes."""

    offset: int  # payments first, then transfers, then commands and their operations
    business: str
    delivery: Delivery
    operation: Operation | None = None  # as stored


class Causes:
    def __init__(self, view: LedgerView, registrations: Registrations) -> None:
        self._view, self._store, self._registrations = view, view.store, registrations

    def within(self, opened: OpenBatch) -> Iterator[Cause]:
        if len(opened.entry.payments):
            yield from self._paid(opened)
        if len(opened.entry.transfers):
            yield from self._released(opened)
        if _OPERATION in opened.entry.commands or _FOLLOW_UP in opened.entry.commands:
            yield from self._ended_operations(opened)

    def _paid(self, opened: OpenBatch) -> Iterator[Cause]:
        payments = opened.entry.payments
        kinds = self._store.columns[payments["payee_account"], Column.KIND]
        is_abroad = payments["kind"] == _ABROAD  # Only its last leg names the payee.
        payees = set(payments["payee_account"][(kinds == _TILL) | (kinds == _PAYBILL)].tolist())
        registered = [payee for payee in payees if self._registrations.of(payee, opened.batch.position)]
        may_confirm = np.isin(payments["payee_account"], registered) | is_abroad if registered else is_abroad
        for offset in may_confirm.nonzero()[0].tolist():
            record = payments[offset]
            first = int(record["first_transfer"])
            if not record["status"] and record["legs"] and is_applied(opened.batch.outcomes[first]):
                yield from self._confirmation(offset, stored_payment(opened, offset), opened, first)

    def _released(self, opened: OpenBatch) -> Iterator[Cause]:
        """Yield a confirmation for each reserved payment that this entry posts. A payment is found by its first leg."""
        transfers, outcomes = opened.entry.transfers, opened.batch.outcomes
        for at in np.flatnonzero(_RELEASES[transfers["code"]]).tolist():
            if transfers["flags"][at] & TransferFlag.POST and is_applied(outcomes[at]):
                pending = self._store.transfer_at(int(outcomes[at, O_ORIGINAL]))
                stored = self._view.history.payment_of(pending)
                if stored is not None and stored.record["first_transfer"] == pending.offset:
                    yield from self._confirmation(len(opened.entry.payments) + at, stored, opened, at)

    def _confirmation(self, offset: int, stored: StoredPayment, opened: OpenBatch, first: int) -> Iterator[Cause]:
        """Yield the payment's confirmation if its payee has a URL. `first` is the offset of its first posting."""
        kind, batch = int(stored.record["kind"]), opened.batch
        account = int(stored.transfers["credit_account"][-1] if kind == _ABROAD else stored.record["payee_account"])
        registration = self._registrations.of(account, batch.position)
        if kind in RETURNS or registration is None or not registration.confirmation_url:
            return
        incoming = self._incoming(stored, account)
        incoming.time_ns, incoming.balance_minor = batch.timestamp_ns, self._balance_minor(account, opened, first)
        delivery = Delivery(account_number=account)
        event = delivery.event
        event.id, event.create_time_ns = f"paid_{incoming.receipt}", batch.timestamp_ns
        event.dialect, event.context = registration.dialect, registration.context
        event.url = registration.confirmation_url
        event.confirmation.CopyFrom(incoming)
        yield Cause(offset, registration.business, delivery)

    def _incoming(self, stored: StoredPayment, account: int) -> Incoming:
        kind = int(stored.record["kind"])
        payer = int(self._view.history.paid_by(stored).record["payer_account"])
        incoming = incoming_between(self._view, payer, account)
        incoming.payment_id = asked_id(stored.record).to_bytes(16, "big")
        incoming.receipt = receipt_text(self._view.store, stored)
        incoming.amount_minor = int((stored.transfers[-1] if kind == _ABROAD else stored.record)["amount_minor"])
        incoming.reference = "" if kind in _WITHOUT_REFERENCE else whole_reference(self._store, stored)
        if (sender := outside_party(self._store, stored)) is not None:
            # The record's reference is the partner's own, which a biller must not take for a customer's account number.
            incoming.payer, incoming.payer_name, incoming.reference = sender.number, sender.name, ""
            incoming.payer_account = 0
        incoming.payee_reference = VERDICT.read_or_empty(self._store, incoming.payment_id).payee_reference
        return incoming

    def _balance_minor(self, account: int, opened: OpenBatch, first: int) -> int:
        """Return the account's balance after its last leg in the chain, which may be its share of the fee."""
        transfers, outcomes, balance_minor = opened.entry.transfers, opened.batch.outcomes, 0
        for at in range(first, len(transfers)):
            leg, pending = transfers[at], outcomes.item(at, O_ORIGINAL)
            parties = self._store.transfer_at(pending).record if pending else leg  # A post need not name its accounts.
            if int(parties["credit_account"]) == account:
                balance_minor = outcomes.item(at, O_CREDIT_BALANCE)
            elif int(parties["debit_account"]) == account:
                balance_minor = outcomes.item(at, O_DEBIT_BALANCE)
            if not int(leg["flags"]) & _LINKED:
                break
        return balance_minor

    def _ended_operations(self, opened: OpenBatch) -> Iterator[Cause]:
        entry, time_ns = opened.entry, opened.batch.timestamp_ns
        offset = len(entry.payments) + len(entry.transfers)
        for command in raft_pb2.Commands.FromString(entry.commands).commands[:]:
            kind, count, found = command.put_documents.kind or command.put_document.kind, 1, {}
            if kind == OPERATION.name:
                bodies = command.put_documents.bodies[:] or [command.put_document.body]
                count, found = len(bodies), operations.final_among(bodies)
            elif kind == FOLLOW_UP.name and (refunded := self._reversed_by(command)) is not None:
                found = {0: refunded}
            if found and took_effect(self._store, command, opened):
                for at, one in found.items():
                    if one.callback_url:
                        yield Cause(offset + at, one.business, self._delivery(one, time_ns, kind), one)
            offset += count

    def _delivery(self, operation: Operation, time_ns: int, kind: str) -> Delivery:
        delivery = Delivery()
        delivery.customer_accounts.extend(customers_in(self._store, operation))
        delivery.registration_id = operation.registration_id
        delivery.account_number, delivery.key_id = operation.account_number, operation.key_id
        event, operation_id = delivery.event, operation.operation_id
        # The ID includes the end time. After a restore, the operation may end again with another result, and the
        # receiver must not discard that as a duplicate.
        event.id = f"operation_{operation_id.hex()}_{operation.end_time_ns}"
        if kind == FOLLOW_UP.name:
            event.id = f"reversed_{operation_id.hex()}"
        event.dialect, event.url = operation.dialect, operation.callback_url
        event.create_time_ns, event.operation.operation_id = time_ns, operation_id
        return delivery

    def _reversed_by(self, command: raft_pb2.Command) -> Operation | None:
        """Return the ended operation whose refund this command records. Such a payment has its operation's ID."""
        follow_up = FOLLOW_UP.written_by(command)
        if follow_up is None or not follow_up.is_refunded:
            return None
        operation = operations.read(self._store, bytes.fromhex(follow_up.payment_id))
        if operation is None or not operations.is_final(operation):
            return None
        return operation if operation.transaction.payee.institution else None
