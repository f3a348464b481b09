"""Collects reads and writes of records, and transfers, for one atomic group of a log entry.

A `Writer` runs many callers' changes to a set of records through one transaction at a time.
"""

from __future__ import annotations

import asyncio
import struct
import sys
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate, count, pairwise, repeat, starmap
from typing import Any

from kibubu.raft.v1 import raft_pb2

from node.ledger.documents import BODY_BYTES_MAX, KEY_FORM
from node.ledger.records import TRANSFER
from node.ledger.ruleset import ATOMIC_GROUPS
from node.service import sources
from node.service.limits import OUTCOME_WAIT_S
from node.service.records.record_type import JOINED, RecordType, put_all_command, put_command
from node.service.rpc.admission import Admission, Applied
from node.service.rpc.audit import Actor, current_actor, jointly, write_for
from node.service.rpc.errors import NotAppliedError, UnknownOutcomeError
from node.storage.books.ledger_store import LedgerStore

_REQUEST_ID = struct.Struct(">Q6sH")
_Name = tuple[str, str]  # of the record type, and the stored key
_Version = tuple[int, bytes | None]  # the number and the body; (0, None) if the record does not exist


class Transaction:
    """A set of reads, writes and transfers that all apply, or none does. Reads see the transaction's own writes.

    The ledger refuses the transaction if a written record has changed since it was read, or if a transfer fails. Before
    the rules version ATOMIC_GROUPS, it refuses only that write or that chain of transfers.
    """

    COMMAND_BYTES = 160  # the most that a command adds to its body

    def __init__(self, store: LedgerStore, now_ns: int, author: str) -> None:
        self.now_ns = now_ns
        self.size_bytes = 0
        self.transfers = b""  # packed, with new IDs; they need a write beside them, and `rollback` keeps them
        self.many: raft_pb2.Command | None = None  # from `RecordType.put_all`; reads and savepoints ignore it
        self._store, self._author = store, author
        self._newest: dict[_Name, _Version | None] = {}
        # Name, replaced version, new version and body. An overwrite has a unique version of 0 or less.
        self._writes: list[tuple[_Name, _Version | None, int, bytes]] = []
        self._written: set[_Name] = set()

    def read[K, V](self, record_type: RecordType[K, V], key: K) -> V | None:
        body = self._current((record_type.name, record_type.key(key)))[1]
        return None if body is None else record_type.value_in(body)

    def read_or_empty[K, V](self, record_type: RecordType[K, V], key: K) -> V:
        body = self._current((record_type.name, record_type.key(key)))[1]
        return record_type.codec.empty() if body is None else record_type.decode(body)

    def body[K, V](self, record_type: RecordType[K, V], key: K) -> bytes | None:
        """Do `read` without decoding the record."""
        return self._current((record_type.name, record_type.key(key)))[1]

    def version[K, V](self, record_type: RecordType[K, V], key: K) -> int:
        """Return the record's version including this transaction's writes, or 0 if it does not exist."""
        return self._current((record_type.name, record_type.key(key)))[0]

    def read_ahead[K, V](self, record_type: RecordType[K, V], keys: Iterable[K]) -> None:
        """Fetch records that will be read or written. One look-up finds all those that do not exist."""
        kind, stored_keys = record_type.name, [*map(record_type.key, keys)]
        for key, version in zip(stored_keys, self._store.current_versions(kind, stored_keys), strict=True):
            if version:
                self._current((kind, key))
            else:
                self._newest.setdefault((kind, key), (0, None))

    def put[K, V](self, record_type: RecordType[K, V], key: K, value: V) -> None:
        """Write a record. Of several puts to one key, only the last becomes a version."""
        name = record_type.name, record_type.key(key)
        self._write(name, record_type.encode(value), name not in self._written)

    def put_if_changed[K, V](self, record_type: RecordType[K, V], key: K, value: V) -> None:
        name, body = (record_type.name, record_type.key(key)), record_type.encode(value)
        if body != self._current(name)[1]:
            self._write(name, body, name not in self._written)

    def append[K, V](self, record_type: RecordType[K, V], key: K, value: V) -> None:
        """Write a new version of a record, even if this transaction has written one already."""
        self._write((record_type.name, record_type.key(key)), record_type.encode(value), True)

    def overwrite[K, V](self, record_type: RecordType[K, V], key: K, value: V) -> None:
        """Write a new version unconditionally, which needs no read. The transaction's reads do not see it."""
        name = record_type.name, record_type.key(key)
        self._add(name, self._newest.get(name), -len(self._writes), record_type.encode(value))

    def savepoint(self) -> int:
        """Return the number of writes so far, for `rollback`."""
        return len(self._writes)

    def rollback(self, savepoint: int) -> None:
        """Discard the writes that were made since the savepoint."""
        if len(self._writes) > savepoint:
            for name, before, _, _ in reversed(self._writes[savepoint:]):
                self._newest[name] = before
            del self._writes[savepoint:]
            self._written = {name for name, _, version, _ in self._writes if version > 0}

    def commands(self, ids: Iterator[bytes] | None = None) -> list[raft_pb2.Command]:
        """Return the commands of the log entry. Transactions that are logged together can share their `ids`."""
        bodies = {(name, version): body for name, _, version, body in self._writes}
        joined: defaultdict[str, dict[str, tuple[int, bytes]]] = defaultdict(dict)
        may_join, singles = self._store.rules >= ATOMIC_GROUPS, []
        for ((kind, key), version), body in bodies.items():
            if kind in JOINED and may_join and key not in joined[kind]:
                joined[kind][key] = version - 1, body
            else:
                singles.append(put_command(kind, key, body, self._author, version - 1 if version > 0 else None))
        commands = [*starmap(self._join, joined.items()), *singles]
        if self.many is not None:
            if not may_join:  # The command would stop an older node.
                raise ValueError(f"a write of many records needs rules version {ATOMIC_GROUPS}")
            commands.append(self.many)
        for command, request_id in zip(commands, ids or _request_ids(self.now_ns), strict=False):
            command.request_id = request_id
        return commands

    def _join(self, kind: str, writes: dict[str, tuple[int, bytes]]) -> raft_pb2.Command:
        """Return one command for these writes. It is always conditional, so overwrites name the stored version."""
        unread = [key for key, (version, _) in writes.items() if version < 0]
        current = dict(zip(unread, self._store.current_versions(kind, unread), strict=True)) if unread else {}
        versions, bodies = zip(*writes.values(), strict=True)
        return put_all_command(kind, writes, bodies, self._author, map(current.get, writes, versions, strict=True))

    async def commit(self, admission: Admission) -> bool:
        """Log the transaction, and return whether the ledger accepted it. Raises a ServiceError."""
        if not self._writes and not self.transfers and self.many is None:
            return True
        (is_accepted,), _ = await submit_each(admission, [self], wait_s=OUTCOME_WAIT_S)
        return is_accepted

    def _current(self, name: _Name) -> _Version:
        found = self._newest.get(name)
        if found is None:
            stored = self._store.document(*name)
            found = self._newest[name] = (0, None) if stored is None else (stored.version, stored.body)
        return found

    def _write(self, name: _Name, body: bytes, is_new_version: bool) -> None:
        before = self._current(name)
        version = before[0] + is_new_version
        self._add(name, before, version, body)
        self._written.add(name)
        self._newest[name] = version, body

    def _add(self, name: _Name, before: _Version | None, version: int, body: bytes) -> None:
        """Raise ValueError for a write that the ledger would refuse, because a batch's other writes would fail too."""
        if not KEY_FORM.fullmatch(name[1]):
            raise ValueError(f"the key of a record of the type {name[0]} must match {KEY_FORM.pattern}")
        if len(body) > BODY_BYTES_MAX:
            raise ValueError(f"a record of the type {name[0]} has {len(body)} bytes; the limit is {BODY_BYTES_MAX}")
        self._writes.append((name, before, version, body))
        self.size_bytes += len(body) + self.COMMAND_BYTES


def _request_ids(now_ns: int) -> Iterator[bytes]:
    """Return consecutive request IDs.

    A transaction is never applied twice, so its request IDs only have to be new. IDs that begin with the time lie
    together on disk, whereas each random ID would make a checkpoint write another page.
    """
    return map(_REQUEST_ID.pack, repeat(now_ns), repeat(sources.random_bytes(6)), count())


async def submit_each(
    admission: Admission, transactions: Sequence[Transaction], *, wait_s: float | None = None, term: int | None = None,
    may_wait: bool = False,
) -> tuple[list[bool], Applied]:  # fmt: skip
    """Log independent transactions in one entry. Return whether each was accepted, and the ledger's results."""
    commands, groups = list[raft_pb2.Command](), []
    ids = _request_ids(transactions[0].now_ns) if transactions else None
    for one in transactions:
        commands += (own := one.commands(ids))
        if one.transfers and not own:
            raise ValueError("a transaction with transfers must write a record")
        groups.append((len(own), len(one.transfers) // TRANSFER.itemsize))
    transfers = b"".join([one.transfers for one in transactions])
    applied = await admission.submit(
        commands=commands, transfers=transfers, groups=groups, wait_s=wait_s, term=term, may_wait=may_wait
    )
    statuses, ends = [one.status for one in applied.commands], accumulate([size for size, _ in groups], initial=0)
    return [not any(statuses[first:end]) for first, end in pairwise(ends)], applied


@dataclass(slots=True)
class QueuedCall:
    """The changes of one caller. They may span several log entries."""

    changes: Sequence[Callable[[Any], Any]]
    future: asyncio.Future[list[Any]] | None  # None if the caller does not wait
    actor: Actor | None
    results: list[Any]
    is_partly_applied: bool = False
    has_written: bool = False  # in the current transaction


class Writer[T: Transaction]:
    """The base of a single writer, which queues callers' changes and logs them in batches.

    The next transaction begins only when the previous log entry is applied, and an entry is proposed only in the term
    in which it was built. Records that only one writer changes therefore need no locks. A subclass decides when to
    write.
    """

    def __init__(self, admission: Admission, term: int) -> None:
        self._admission, self._term = admission, term
        self._calls: deque[QueuedCall] = deque()  # a call stays here until all of its changes are applied
        self._changes_added = self._changes_done = 0

    def _enqueue(self, changes: Sequence[Callable[[T], Any]], future: asyncio.Future[list[Any]] | None = None) -> None:
        self._calls.append(QueuedCall(changes, future, current_actor(), []))
        self._changes_added += len(changes)

    def _run_queued(self, transaction: T, bytes_max: int, changes_max: int = sys.maxsize) -> list[QueuedCall]:
        """Run queued changes in order until the transaction is full. The last returned call may be incomplete."""
        calls = list[QueuedCall]()
        for call in self._calls:
            calls.append(call)
            savepoint, call.has_written = transaction.savepoint(), False
            is_cancelled = call.future is not None and call.future.done()
            for change in () if is_cancelled else call.changes[len(call.results) :]:
                if not changes_max or transaction.size_bytes >= bytes_max:
                    return calls
                call.results.append(self._run_change(transaction, change))
                call.has_written = transaction.savepoint() > savepoint
                changes_max -= 1
        return calls

    def _run_change(self, transaction: T, change: Callable[[T], Any]) -> Any:
        return change(transaction)

    async def _submit(self, commands: list[raft_pb2.Command], callers: Iterable[QueuedCall]) -> bool:
        """Log the commands as one group on behalf of the callers, and return whether the ledger accepted them."""
        write_for(jointly(call.actor for call in callers))
        applied = await self._admission.submit(
            commands=commands, groups=[(len(commands), 0)], wait_s=None, term=self._term, may_wait=True
        )
        return not any(outcome.status for outcome in applied.commands)

    def _complete(self, calls: Sequence[QueuedCall]) -> None:
        """Return their results to the calls whose changes are now all applied."""
        for call in calls:
            if call.future is None or not call.future.done():
                if len(call.results) < len(call.changes):
                    call.is_partly_applied = bool(call.results)
                    return
                if call.future is not None:
                    call.future.set_result(call.results)
            self._changes_done += len(self._calls.popleft().changes)

    def _fail_queued(self, error: Exception) -> None:
        """Fail every queued call. Only a call of which certainly nothing was applied gets a NotAppliedError."""
        unknown = UnknownOutcomeError("the outcome is unknown; retry with the same ID")
        for call in self._calls:
            if call.future is not None and not call.future.done():
                is_certain = isinstance(error, NotAppliedError) and not call.is_partly_applied
                call.future.set_exception(error if is_certain else unknown)
        self._calls.clear()
        self._changes_done = self._changes_added
