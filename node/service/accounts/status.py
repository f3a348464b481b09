"""Determines whether an account is locked by wrong PINs, blocked as stolen, or closed, and when it was closed.

The time of closing starts the period for which the account's personal data must be retained.

The ledger has one flag for locks and blocks. A locked account with fewer wrong tries than the maximum must have been
blocked. A thief may have used up the tries before the block, so each block is also logged with a marker: a command that
changes nothing, and whose ID is derived from the account and its current PIN.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountFlag, Column
from node.payments.pin_kernels import PIN_TRIES_MAX
from node.payments.plan import derived_id
from node.service.records.codecs import BYTES, NUMBER_KEY
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore

SHUT = int(AccountFlag.FROZEN | AccountFlag.CLOSED)
CLOSING = RecordType("account_closing", NUMBER_KEY, BYTES)  # empty; each attempt to close the account adds a version
CLOSING_CHECKS: list[Callable[[LedgerStore, int], None]] = []  # Products add theirs when they are installed.
_LOCKED = int(AccountFlag.PIN_LOCKED)


def is_locked(store: LedgerStore, account: int) -> bool:
    return bool(store.columns[account, Column.FLAGS] & _LOCKED)


def is_blocked(store: LedgerStore, account: int) -> bool:
    """Return whether the account is blocked as stolen. A block marker applies until the account gets a new PIN."""
    if is_locked(store, account) and store.columns[account, Column.PIN_TRIES] < PIN_TRIES_MAX:
        return True
    return store.remembered(block_mark(store, account).request_id) is not None


def block_mark(store: LedgerStore, account: int) -> raft_pb2.Command:
    number = derived_id(account, "blocked", int(store.columns[account, Column.PIN_SET_NS]))
    note = raft_pb2.NoteWrongSecret(payment_id=account.to_bytes(16, "big"))
    return raft_pb2.Command(request_id=number.to_bytes(16, "big"), note_wrong_secret=note)


def block_marks_for(store: LedgerStore, commands: Iterable[raft_pb2.Command]) -> list[raft_pb2.Command]:
    """Return a block marker for each new block among an operator's commands, to be logged together with them."""
    blocks = (one for one in commands if one.HasField("block_account") or one.change_flags.add & _LOCKED)
    accounts = (account_of(one) for one in blocks if store.remembered(one.request_id) is None)
    return [block_mark(store, account) for account in accounts if 0 < account <= store.accounts_total]


def account_of(command: raft_pb2.Command) -> int:
    """Return the number of the account that the command changes or marks, or 0 if it concerns no account."""
    action = command.WhichOneof("action")
    if action == "note_wrong_secret":
        return int.from_bytes(command.note_wrong_secret.payment_id, "big")
    return getattr(getattr(command, action), "account_number", 0) if action else 0


def is_closed(store: LedgerStore, account: int) -> bool:
    return bool(store.columns.item(account, Column.FLAGS) & AccountFlag.CLOSED)


def closing_records(store: LedgerStore, commands: Iterable[raft_pb2.Command]) -> Iterator[raft_pb2.Command]:
    """Yield a record for each command that closes an account, to be logged in the same entry.

    Raises InvalidRequestError if a product still owes the account something that the ledger does not show.
    """
    for command in commands:
        if (command.change_flags.add | command.set_flags.flags) & AccountFlag.CLOSED:
            account = account_of(command)
            if 0 < account <= store.accounts_total and not is_closed(store, account):
                for check in CLOSING_CHECKS if store.remembered(command.request_id) is None else ():
                    check(store, account)
                yield CLOSING.put(account, b"")


def close_time_ns(store: LedgerStore, account: int) -> int:
    """Return when the account was closed, or 0 if it is open or an earlier release closed it."""
    record = CLOSING.newest(store, account)
    return record.timestamp_ns if record is not None and is_closed(store, account) else 0
