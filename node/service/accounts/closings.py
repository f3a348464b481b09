"""Records when an account was closed, which starts the period for which its personal data must be retained."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountFlag, Column
from node.service.accounts.blocks import account_of
from node.service.records.codecs import BYTES, NUMBER_KEY
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore

CLOSING = RecordType("account_closing", NUMBER_KEY, BYTES)  # empty; each attempt to close the account adds a version
CLOSING_CHECKS: list[Callable[[LedgerStore, int], None]] = []  # Products add theirs when they are installed.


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
