"""Runs many callers' changes to a set of records through one transaction at a time.

The next transaction begins only when the previous log entry is applied, and an entry is proposed only in the term in
which it was built. Records that only one writer changes therefore need no locks. A subclass decides when to write.
"""

from __future__ import annotations

import asyncio
import sys
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from kibubu.raft.v1 import raft_pb2

from node.service.records.transaction import Transaction
from node.service.rpc.actors import Actor, current_actor, jointly, write_for
from node.service.rpc.admission import Admission
from node.service.rpc.errors import NotAppliedError, UnknownOutcomeError

T = TypeVar("T", bound=Transaction)


@dataclass(slots=True)
class QueuedCall:
    """The changes of one caller. They may span several log entries."""

    changes: Sequence[Callable[[Any], Any]]
    future: asyncio.Future[list[Any]] | None  # None if the caller does not wait
    actor: Actor | None
    results: list[Any]
    is_partly_applied: bool = False
    has_written: bool = False  # in the current transaction


class Writer(Generic[T]):
    """The base of a single writer, which queues callers' changes and logs them in batches."""

    def __init__(self, admission: Admission, term: int) -> None:
        self._admission, self._term = admission, term
        self._calls: deque[QueuedCall] = deque()  # a call stays here until all of its changes are applied
        self._changes_added = self._changes_done = 0

    def _enqueue(self, changes: Sequence[Callable[[T], Any]], future: asyncio.Future[list[Any]] | None = None) -> None:
        self._calls.append(QueuedCall(changes, future, current_actor(), []))
        self._changes_added += len(changes)

    def _run_queued(self, transaction: T, bytes_max: int, changes_max: int = sys.maxsize) -> list[QueuedCall]:
        """Run queued changes in order until the transaction is full. The last returned call may be incomplete."""
        taken = list[QueuedCall]()
        for call in self._calls:
            taken.append(call)
            savepoint, call.has_written = transaction.savepoint(), False
            is_cancelled = call.future is not None and call.future.done()
            for change in () if is_cancelled else call.changes[len(call.results) :]:
                if not changes_max or transaction.size_bytes >= bytes_max:
                    return taken
                call.results.append(self._run_change(transaction, change))
                call.has_written = transaction.savepoint() > savepoint
                changes_max -= 1
        return taken

    def _run_change(self, transaction: T, change: Callable[[T], Any]) -> Any:
        return change(transaction)

    async def _submit(self, commands: list[raft_pb2.Command], callers: Iterable[QueuedCall]) -> bool:
        """Log the commands as one group on behalf of the callers, and return whether the ledger accepted them."""
        write_for(jointly(call.actor for call in callers))
        applied = await self._admission.submit(
            commands=commands, groups=[(len(commands), 0)], wait_s=None, term=self._term
        )
        return not any(outcome.status for outcome in applied.commands)

    def _complete(self, taken: Sequence[QueuedCall]) -> None:
        """Return their results to the calls whose changes are now all applied."""
        for call in taken:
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
