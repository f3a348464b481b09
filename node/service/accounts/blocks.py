"""Distinguishes an account that was blocked as stolen from one that wrong PINs have locked.

The ledger has one flag for both. A locked account with fewer wrong tries than the maximum must have been blocked. A
thief may have used up the tries before the block, so each block is also logged with a marker: a command that changes
nothing, and whose ID is derived from the account and its current PIN.
"""

from __future__ import annotations

from collections.abc import Iterable

from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountFlag, Column
from node.payments.pin_tries import PIN_TRIES_MAX
from node.payments.plan import derived_id
from node.storage.books.ledger_store import LedgerStore

SHUT = int(AccountFlag.FROZEN | AccountFlag.CLOSED)

_LOCKED = int(AccountFlag.PIN_LOCKED)


def is_locked(store: LedgerStore, account: int) -> bool:
    return bool(store.columns[account, Column.FLAGS] & _LOCKED)


def is_blocked(store: LedgerStore, account: int) -> bool:
    """Return whether the account is blocked as stolen. A block marker applies until the account gets a new PIN."""
    if is_locked(store, account) and store.columns[account, Column.PIN_TRIES] < PIN_TRIES_MAX:
        return True
    return store.remembered(mark_of(store, account).request_id) is not None


def mark_of(store: LedgerStore, account: int) -> raft_pb2.Command:
    number = derived_id(account, "blocked", int(store.columns[account, Column.PIN_SET_NS]))
    note = raft_pb2.NoteWrongSecret(payment_id=account.to_bytes(16, "big"))
    return raft_pb2.Command(request_id=number.to_bytes(16, "big"), note_wrong_secret=note)


def marks_for(store: LedgerStore, commands: Iterable[raft_pb2.Command]) -> list[raft_pb2.Command]:
    """Return a block marker for each new block among an operator's commands, to be logged together with them."""
    blocks = (one for one in commands if one.HasField("block_account") or one.change_flags.add & _LOCKED)
    accounts = (account_of(one) for one in blocks if store.remembered(one.request_id) is None)
    return [mark_of(store, account) for account in accounts if 0 < account <= store.accounts_total]


def account_of(command: raft_pb2.Command) -> int:
    """Return the number of the account that the command changes or marks, or 0 if it concerns no account."""
    action = command.WhichOneof("action")
    if action == "note_wrong_secret":
        return int.from_bytes(command.note_wrong_secret.payment_id, "big")
    return getattr(getattr(command, action), "account_number", 0) if action else 0
