"""Finds what sanctions screening must look at in a log entry: changed accounts, and payments with outside parties."""

from __future__ import annotations

import numpy as np
from kibubu.feed.v1 import feed_pb2
from kibubu.raft.v1 import raft_pb2

from node.service.accounts.blocks import account_of
from node.service.accounts.customer_records import CUSTOMER
from node.service.payments.named_parties import NAMED
from node.service.payments.outside import PARTY_FINDERS
from node.service.payments.outside_payments import named_payments, outside_payment
from node.storage.batch_codec import OpenBatch
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.replies import stored_payment

_CHANGES = frozenset({"set_name", "set_flags", "change_flags", "add_handle"})


def add_screening(screening: feed_pb2.Screening, store: LedgerStore, opened: OpenBatch) -> None:
    if opened.entry.commands:
        commands = raft_pb2.Commands.FromString(opened.entry.commands).commands[:]
        commands = [one for one in commands if one.put_document.kind in ("", CUSTOMER.name, NAMED.name)]
        for put in (one.put_document for one in commands if one.put_document.kind == NAMED.name):
            screening.outside_payments.extend(named_payments(store, int(put.key, 16)))
        screening.changed_accounts.extend(sorted({_changed_account(store, one) for one in commands} - {0}))
    if not PARTY_FINDERS.keys().isdisjoint((payments := opened.entry.payments)["kind"].tolist()):
        for offset in np.flatnonzero(np.isin(payments["kind"], list(PARTY_FINDERS))).tolist():
            if (payment := outside_payment(store, stored_payment(opened, offset))) is not None:
                screening.outside_payments.append(payment)


def _changed_account(store: LedgerStore, command: raft_pb2.Command) -> int:
    action = command.WhichOneof("action")
    if action == "create_account":
        remembered = store.remembered(command.request_id)
        return remembered.outcome.account_number if remembered is not None else 0
    if command.put_document.kind == CUSTOMER.name:
        return int(command.put_document.key)
    return account_of(command) if action in _CHANGES else 0
