"""Sub-accounts: further ledger accounts of a wallet's owner, which hold its savings or record its debt.

A wallet has at most one of each kind. The ledger enforces that, and refuses to close a wallet while one of them has a
balance (node/ledger/commands.py).
"""

from __future__ import annotations

import threading

import numpy as np
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import SUB_ACCOUNT_KINDS, AccountFlag, AccountKind, Column
from node.ledger.commands import owner_in
from node.ledger.history import Int64s
from node.ledger.statuses import TransferCode
from node.payments.plan import derived_id
from node.storage.books.ledger_store import LedgerStore

SCANNED_MAX = 500_000  # wallets for one page
OWN_MOVE = TransferCode.SAVINGS_RELEASED
"""The code of every transfer between a wallet and its savings accounts.

It must be a code that changes no fraud feature. Otherwise, a thief could move money back and forth until a large
payment looked usual for the wallet.
"""


def opening(store: LedgerStore, owner: int, kind: AccountKind, name: str) -> raft_pb2.Command:
    """Return the command that opens a sub-account. A repeat changes nothing. It needs the rules version SAFEGUARDS."""
    new = raft_pb2.CreateAccount(
        ledger=store.columns.item(owner, Column.LEDGER), kind=kind, name=name, owner_account=owner,
        flags=AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS,
    )  # fmt: skip
    return raft_pb2.Command(request_id=derived_id(owner, "sub-account", kind).to_bytes(16, "big"), create_account=new)


def owner_of(store: LedgerStore, account: int) -> int:
    """Return the wallet that a sub-account belongs to, or 0 for any other account."""
    return owner_in(store.stored_profile(account)) if account else 0


class SubAccounts:
    """An index of all sub-accounts, which reads only the accounts that were opened since its last use.

    Get it with `view.cached(SubAccounts)`. It may be used from any thread.
    """

    def __init__(self, store: LedgerStore) -> None:
        self._store, self._read_to, self._reading = store, 0, threading.Lock()
        self._by_owner: dict[int, Int64s] = {}  # by kind: the sub-account of each wallet, or 0
        self._owners: Int64s = np.zeros(0, np.int64)  # the wallet of each sub-account
        self._catch_up()

    def of(self, owner: int, kind: AccountKind) -> int:
        """Return a wallet's sub-account of this kind, or 0. It is cheap enough for every payment."""
        if self._read_to != self._store.accounts_total:
            self._catch_up()
        numbers = self._by_owner.get(kind)
        return numbers.item(owner) if numbers is not None and owner < len(numbers) else 0

    def of_each(self, owners: Int64s, kind: AccountKind) -> Int64s:
        """Return each wallet's sub-account of this kind, or 0."""
        if self._read_to != self._store.accounts_total:
            self._catch_up()
        numbers = self._by_owner.get(kind)
        if numbers is None:
            return np.zeros(len(owners), np.int64)
        return numbers.take(owners * (owners < len(numbers)))

    def all_of(self, kind: AccountKind, ledger: int) -> Int64s:
        """Return all sub-accounts of a kind and currency, in the order of their owners. Call this in a thread."""
        pages = [self.page(kind, ledger, 0, SCANNED_MAX)]
        while after_owner := pages[-1][1]:
            pages.append(self.page(kind, ledger, after_owner, SCANNED_MAX))
        return np.concatenate([accounts for accounts, _ in pages])

    def page(self, kind: AccountKind, ledger: int, after_owner: int, count_max: int) -> tuple[Int64s, int]:
        """Return the sub-accounts of the next owners, and the owner to continue after, or 0. A page may be empty."""
        if self._read_to != self._store.accounts_total:
            self._catch_up()
        by_owner, last = self._by_owner.get(kind, np.zeros(0, np.int64)), after_owner + SCANNED_MAX
        numbers = by_owner[after_owner + 1 : last + 1]
        numbers = numbers[numbers > 0]
        found: Int64s = numbers[self._store.columns[numbers, Column.LEDGER] == ledger]
        if len(found) > count_max:
            return found[:count_max], self._owners.item(found[count_max - 1])
        return found, last if last < min(len(by_owner) - 1, self._read_to) else 0

    def owners_of(self, accounts: Int64s) -> Int64s:
        """Return the wallets of sub-accounts that this index has returned."""
        return self._owners[accounts]

    def _catch_up(self) -> None:
        with self._reading:
            store, first = self._store, self._read_to + 1
            total = store.accounts_total
            kinds = store.columns[first : total + 1, Column.KIND]
            for kind in SUB_ACCOUNT_KINDS:
                accounts = first + np.flatnonzero(kinds == kind)
                owners = np.fromiter((owner_of(store, one) for one in accounts.tolist()), np.int64)
                if owners.any():
                    self._owners = _with_room(self._owners, total)
                    self._owners[accounts] = owners
                    numbers = _with_room(self._by_owner.get(kind, np.zeros(0, np.int64)), total)
                    numbers[owners[owners > 0]] = accounts[owners > 0]
                    self._by_owner[kind] = numbers
            self._read_to = total


def _with_room(numbers: Int64s, last: int) -> Int64s:
    """Leave room for the ledger to double, so that a large one is not copied. Unused room takes no memory."""
    if last < len(numbers):
        return numbers
    larger = np.zeros(2 * last, np.int64)
    larger[: len(numbers)] = numbers
    return larger
