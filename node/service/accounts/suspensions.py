"""Prevents a business from unfreezing an account that the operator wants frozen.

The ledger has one frozen flag, whoever set it. When an operator sets or clears that flag, a business that had frozen
the account therefore loses its right to unfreeze it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountFlag
from node.payments.plan import derived_id
from node.service.accounts.blocks import account_of
from node.service.accounts.customer_records import SUSPENSION, Suspension
from node.storage.books.ledger_store import LedgerStore


def takeovers(store: LedgerStore, commands: Iterable[raft_pb2.Command]) -> Iterator[raft_pb2.Command]:
    """Yield the commands that end a business's right to unfreeze, to be logged with an operator's flag changes."""
    for command in commands:
        change, account = command.change_flags, account_of(command)
        is_touched = command.HasField("set_flags") or (change.add | change.remove) & AccountFlag.FROZEN
        if is_touched and SUSPENSION.version(store, account):
            request_id = derived_id(int.from_bytes(command.request_id, "big"), "takeover")
            yield SUSPENSION.put(account, Suspension(), request_id=request_id)
