"""The limits that customers choose for cash and new payees. Lowering a limit is immediate, and raising it waits."""

from __future__ import annotations

import numpy as np
import numpy.typing as npt
from kibubu.customers.v1 import customers_pb2
from kibubu.feed.v1.feed_pb2 import ACCOUNT_CHANGE_LIMIT_RAISE_ASKED, ACCOUNT_CHANGE_LIMIT_SET
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger import features as f
from node.ledger.columns import Column
from node.ledger.history import Int64s
from node.payments.plan import derived_id
from node.protection import UNFADED_MAX
from node.service.accounts.customer_records import notice_command
from node.service.records.codecs import DECIMAL, NUMBER_KEY, TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, never
from node.storage.books.ledger_store import LedgerStore

CHANGES_READ_MAX = 100  # After more changes than this, the cache starts again.
_UNLIMITED = 1 << 62


class ChosenLimit(JsonRecord, frozen=True):
    """A limit, and the higher one that follows it. An amount of 0 means no limit."""

    limit_minor: int = 0
    next_minor: int = 0
    next_from_ns: int = 0

    def at(self, now_ns: int) -> ChosenLimit:
        return ChosenLimit(limit_minor=self.next_minor) if 0 < self.next_from_ns <= now_ns else self

    def changed_to(self, limit_minor: int, raise_ns: int) -> ChosenLimit:
        if (limit_minor or _UNLIMITED) <= (self.limit_minor or _UNLIMITED):
            return ChosenLimit(limit_minor=limit_minor)
        is_repeated = self.next_from_ns and limit_minor == self.next_minor
        return self if is_repeated else replace(self, next_minor=limit_minor, next_from_ns=raise_ns)


OWN_LIMIT = RecordType("own-limit", NUMBER_KEY, versioned_json(ChosenLimit), is_finished=never)  # by account
# Each version of this one record names an account whose limit was changed.
CHANGES, _ALL = RecordType("own-limit-changes", TEXT_KEY, DECIMAL), "all"


def described(store: LedgerStore, account: int, now_ns: int) -> customers_pb2.OwnLimit:
    own = OWN_LIMIT.read_or_empty(store, account).at(now_ns)
    return customers_pb2.OwnLimit(
        limit_minor=own.limit_minor, next_limit_minor=own.next_minor, next_time_ns=own.next_from_ns
    )


def changing(store: LedgerStore, account: int, limit_minor: int, now_ns: int, raise_h: int) -> list[raft_pb2.Command]:
    """Return the commands that change a limit and notify its owner. Hold the account's lock until they are applied."""
    old = OWN_LIMIT.read_or_empty(store, account).at(now_ns)
    if (new := old.changed_to(limit_minor, now_ns + raise_h * f.HOUR_NS)) == old:
        return []
    put = OWN_LIMIT.put(account, new)
    change = ACCOUNT_CHANGE_LIMIT_RAISE_ASKED if new.next_from_ns else ACCOUNT_CHANGE_LIMIT_SET
    notice_id, ledger = derived_id(int.from_bytes(put.request_id), "notice"), store.columns.item(account, Column.LEDGER)
    return [put, CHANGES.put(_ALL, account), notice_command(notice_id, change, account, ledger, new.next_from_ns)]


class OwnLimits:
    """Caches the limits by account, so that payments well below their limit read no record.

    A cached limit is never too high, because the only change without a write is the end of a raise's wait.
    """

    def __init__(self, store: LedgerStore) -> None:
        self._store, self._kind_version, self._changes = store, -1, 0
        self._minor: Int64s = np.zeros(0, np.int64)  # 0 if not read yet

    def may_exceed(self, accounts: Int64s, payers: Int64s, amounts_minor: Int64s, now_ns: int) -> npt.NDArray[np.bool_]:
        """Return a mask that includes every payment above its payer's limit. `payers` has the accounts' rows."""
        self._catch_up()
        most_minor = amounts_minor + UNFADED_MAX * payers[:, f.OUT + f.SUM_1D]
        if len(near := accounts[most_minor > self._minor[accounts]]):
            limits = OWN_LIMIT.read_each(self._store, near.tolist())
            self._minor[near] = [one.at(now_ns).limit_minor or _UNLIMITED for one in limits]
        return most_minor > self._minor[accounts]

    def _catch_up(self) -> None:
        store = self._store
        if len(self._minor) <= store.accounts_total:
            self._minor = np.zeros(2 * store.accounts_total, np.int64)
        if self._kind_version == (kind_version := store.kind_version(CHANGES.name)):
            return
        changes = CHANGES.version(store, _ALL)
        if (count := changes - self._changes) > CHANGES_READ_MAX:
            self._minor = np.zeros(len(self._minor), np.int64)
        elif count:
            self._minor[[one.value for one in CHANGES.versions(store, _ALL, changes + 1, count)]] = 0
        self._kind_version, self._changes = kind_version, changes
