"""Tells a PIN that was changed with the old one from one that was reset; the ledger has one time for both. A reset
takes the ID, a change does not, and a thief must not get an easier question by changing the PIN."""

from __future__ import annotations

from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import Column
from node.payments.plan import derived_id
from node.service.accounts.customer_records import PinChange, decoded, encoded
from node.storage.books.ledger_store import LedgerStore


def last_reset_ns(store: LedgerStore, account: int) -> int:
    """When the account last got a PIN without the one before it."""
    pin_set_ns, change = int(store.columns[account, Column.PIN_SET_NS]), store.document(PinChange.KIND, str(account))
    if change is None or change.timestamp_ns != pin_set_ns:
        return pin_set_ns
    return decoded(change.body, PinChange).last_reset_ns


def note_of_change(store: LedgerStore, account: int) -> raft_pb2.Command:
    """To be logged in the same entry as the new PIN."""
    number = derived_id(account, "PIN changed", int(store.columns[account, Column.PIN_SET_NS]))
    body = encoded(PinChange(last_reset_ns(store, account)))
    put = raft_pb2.PutDocument(kind=PinChange.KIND, key=str(account), body=body, author="kibubu")
    return raft_pb2.Command(request_id=number.to_bytes(16, "big"), put_document=put)
