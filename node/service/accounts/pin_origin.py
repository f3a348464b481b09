"""Distinguishes a PIN that was changed with the old PIN from one that was reset.

The ledger stores one timestamp for both. A reset requires the customer's ID and a change does not, so a thief must not
be able to get an easier step-up challenge by changing the PIN.
"""

from __future__ import annotations

from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import Column
from node.payments.plan import derived_id
from node.service.accounts.customer_records import PIN_CHANGE, PinChange
from node.storage.books.ledger_store import LedgerStore


def last_reset_ns(store: LedgerStore, account: int) -> int:
    """Return when the account's PIN was last set without the previous PIN being entered."""
    pin_set_ns, change = int(store.columns[account, Column.PIN_SET_NS]), PIN_CHANGE.newest(store, account)
    if change is None or change.timestamp_ns != pin_set_ns:
        return pin_set_ns
    return change.value.last_reset_ns


def note_of_change(store: LedgerStore, account: int) -> raft_pb2.Command:
    """Return the command that records a PIN change. It must be logged in the same entry as the new PIN."""
    number = derived_id(account, "PIN changed", int(store.columns[account, Column.PIN_SET_NS]))
    return PIN_CHANGE.put(account, PinChange(last_reset_ns(store, account)), request_id=number)
