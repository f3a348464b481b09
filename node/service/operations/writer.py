"""The single writer of operations, which commits them in batches.

A batch advances the operations that are due, runs the callers' queued changes, and becomes one log entry. The next
batch begins once that entry is applied. A batch is proposed only in the Raft term in which it was built.
"""

from __future__ import annotations

import asyncio
import logging
import traceback
from collections import OrderedDict
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import TypeVar

from kibubu.business.v1.operations_pb2 import OpenOperationsPage

from node.ledger.tiers import NS
from node.service import background
from node.service.operations import listing, stored
from node.service.operations.draft import Draft
from node.service.operations.kinds import Next
from node.service.operations.lifecycle import Lifecycle, OperationBatch
from node.service.operations.operation_limits import QUEUED_CHANGES_MAX, ROUND_BYTES_MAX, ROUND_CHANGES_MAX
from node.service.operations.paging import paced
from node.service.operations.refusals import RefusedError
from node.service.operations.schedule import OperationSchedule
from node.service.payments.scheduling import Claims
from node.service.payments.view import LedgerView
from node.service.records.codecs import TEXT_KEY, plain_proto
from node.service.records.record_type import RecordType
from node.service.records.writer import QueuedCall, Writer
from node.service.rpc.admission import Admission
from node.service.rpc.errors import NotAppliedError, ServiceError, UnknownOutcomeError
from node.service.rpc.guard import Guard
from node.service.rpc.read_barrier import ReadBarrier
from node.service.supervision import Jobs
from node.storage.books.ledger_store import LedgerStore
from node.storage.damage import STORAGE_FAILURES

_log = logging.getLogger("kibubu.service")
LOOK_S = 0.1
_AFTER_FAULT_S = 10
T = TypeVar("T")
_PAGES = RecordType("operations-open", TEXT_KEY, plain_proto(OpenOperationsPage))
KEY = "all"
SPAN_FACTOR, SPAN_MIN = 4, 1_024  # the pages to read hold about this many IDs per open operation, plus this many
_PAGES_READ_AT_ONCE = 256


class OperationWriter(Writer[OperationBatch]):
    """Commits changes to operations in batches, and advances the operations that are due."""

    def __init__(
        self,
        view: LedgerView,
        lifecycle: Lifecycle,
        claims: Claims,
        admission: Admission,
        barrier: ReadBarrier,
        guard: Guard,
    ) -> None:
        super().__init__(admission, term=0)  # the term for which the schedule was loaded, or 0
        self._view, self._lifecycle, self._claims = view, lifecycle, claims
        self._barrier, self._guard = barrier, guard
        self.agenda = OperationSchedule(self._start, self._report)
        self._open = OpenOperations()
        self._look_ns = view.time_ns()
        self._task: asyncio.Task[None] | None = None

    async def write_all(self, changes: Sequence[Callable[[OperationBatch], T]]) -> list[T | Exception]:
        """Run the changes, and return each one's result or exception once logged.

        An exception rolls back that change.
        """
        if self._changes_added - self._changes_done + len(changes) > QUEUED_CHANGES_MAX:
            raise self._guard.queue_full("commands", "too many operations are queued; nothing was applied")
        future = asyncio.get_running_loop().create_future()
        self._enqueue(changes, future)
        self._start()
        results: list[T | Exception] = await future
        return results

    def is_busy(self, draft: OperationBatch, operation_id: bytes) -> bool:
        """Return whether the operation's work or payment is in progress. Either one wakes it when it ends."""
        return operation_id in self.agenda.working or draft.is_claimed_by_another(stored.number_of(operation_id))

    async def run(self) -> None:
        try:
            await background.repeat(self.look, LOOK_S)
        finally:
            self._forget()
            if self._task is not None:
                self._task.cancel()

    async def look(self) -> None:
        self.agenda.check_conditions()
        self._look_ns = self._view.time_ns()
        if self._admission.ready_term != self._term or self.agenda.has_due(self._look_ns):
            self._start()

    async def settle(self) -> None:
        """Check for due operations, and wait until all work that is possible now has finished."""
        await self.look()
        while tasks := [*self.agenda.working.values(), *filter(None, [self._task])]:
            await asyncio.wait(tasks)

    def _start(self) -> None:
        if self._task is None:
            self._task = asyncio.create_task(self._write_while_needed())

    async def _write_while_needed(self) -> None:
        try:
            await self._take_over()
            # Operations that fall due between two polls join a batch, but do not start one.
            while self._calls or self.agenda.has_due(self._look_ns):
                await self._round(OperationBatch(self._view.store, self._view.time_ns(), self._claims, self._open))
                await self._take_over()
        except Exception as error:
            self._give_up(error)
        finally:
            self._task = None

    async def _take_over(self) -> None:
        while not self._term or self._term != self._admission.ready_term:
            self._forget()
            self._guard.check_leader()
            term = self._admission.ready_term
            found, at_once = await asyncio.to_thread(OpenOperations.load, self._view.store), Next(time_ns=1)
            async for operation_id in paced(found):
                self.agenda.plan(operation_id, "", at_once)
            self._term, self._open = term, found

    def _forget(self) -> None:
        self.agenda.close()
        self._term, self._open, self.agenda = 0, OpenOperations(), OperationSchedule(self._start, self._report)

    async def _round(self, draft: OperationBatch) -> None:
        try:
            self._advance_due(draft)
            taken = self._run_queued(draft, ROUND_BYTES_MAX, ROUND_CHANGES_MAX)
            for (business, account), operation_ids in draft.created.items():
                listing.add(draft, business, account, operation_ids)
            page = self._open.write(draft, [*draft.opened], draft.ended) if draft.opened or draft.ended else None
            await self._commit(draft, taken)
        except NotAppliedError:
            for operation_id in draft.steps:
                self.agenda.retry(operation_id)
            raise
        finally:
            draft.release_claims()
        if page is not None:
            self._open.apply(page)
        for operation_id, (business, step) in draft.steps.items():
            self.agenda.plan(operation_id, business, step)
        self._complete(taken)

    def _advance_due(self, draft: OperationBatch) -> None:
        for _ in range(ROUND_CHANGES_MAX):
            if draft.size_bytes >= ROUND_BYTES_MAX // 2 or (operation_id := self.agenda.take_due(draft.now_ns)) is None:
                return
            if operation_id not in self._open or self.is_busy(draft, operation_id):
                continue
            savepoint = draft.savepoint()
            try:
                operation = draft.operation(operation_id)
                if operation is not None and not stored.is_final(operation):
                    self._lifecycle.advance(draft, operation)
            except Exception as error:  # One faulty operation must not block the others.
                draft.rollback(savepoint)
                self._report(error)
                draft.steps[operation_id] = "", Next(draft.now_ns + _AFTER_FAULT_S * NS)

    def _run_change(self, transaction: OperationBatch, change: Callable[[OperationBatch], T]) -> T | Exception:
        """Return the change's result, or the exception that it raised, in which case its writes are discarded."""
        savepoint = transaction.savepoint()
        try:
            return change(transaction)
        except Exception as error:
            transaction.rollback(savepoint)
            if not isinstance(error, RefusedError | ServiceError):
                self._report(error)
            return error

    async def _commit(self, draft: OperationBatch, taken: Sequence[QueuedCall]) -> None:
        if commands := draft.commands():
            if not await self._submit(commands, (call for call in taken if call.has_written)):
                raise UnknownOutcomeError(
                    "a concurrent change interfered, so the outcome is unknown; retry with the same ID"
                )
        elif taken:
            await self._barrier()  # Only a confirmed leader may respond from its own state.
        else:
            await asyncio.sleep(0)

    def _give_up(self, error: Exception) -> None:
        """Fail all queued calls, so that their callers retry. The next poll resumes the remaining operations."""
        if not isinstance(error, ServiceError):
            self._report(error)
        if not isinstance(error, NotAppliedError):
            self._forget()
        self._fail_queued(error)

    def _report(self, error: Exception) -> None:
        """Log an error's traceback but not its message, which may quote a request."""
        if isinstance(error, STORAGE_FAILURES):
            self._guard.on_storage_failure(error)
        self._view.cached(Jobs)["operations"].count_failure(error)
        where = "".join(traceback.format_tb(error.__traceback__))
        _log.error("an operation could not go on: %s\n%s", type(error).__name__, where)


class OpenOperations:
    """Tracks the open operations, so that a new leader finds them without reading the whole history.

    Each batch appends a page that lists what it opened and ended. A long-lived operation is listed again in a later
    page, so the pages that a new leader must read hold only a small multiple of the open operations.
    """

    def __init__(self) -> None:
        # For each open operation, oldest first: the last page that lists it, and the total IDs in all pages up to then.
        self._named: OrderedDict[bytes, tuple[int, int]] = OrderedDict()
        self._version = self._ids_total = 0

    @classmethod
    def load(cls, store: LedgerStore) -> OpenOperations:
        loaded, newest = cls(), _PAGES.newest(store, KEY)
        if newest is not None:
            loaded._version = newest.value.first_version - 1
            while count := min(newest.version - loaded._version, _PAGES_READ_AT_ONCE):
                for page in reversed(_PAGES.versions(store, KEY, loaded._version + count + 1, count)):
                    loaded.apply(page.value)
        return loaded

    def __contains__(self, operation_id: object) -> bool:
        return operation_id in self._named

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._named)

    def write(self, draft: Draft, opened: Sequence[bytes], ended: Collection[bytes]) -> OpenOperationsPage:
        """Write and return the next page. Pass it to `apply` once it has been logged."""
        page = OpenOperationsPage(opened_ids=opened, ended_ids=sorted(ended), first_version=self._version + 1)
        stale_before = self._ids_total - SPAN_FACTOR * len(self._named) - SPAN_MIN
        room = len(opened) + len(ended)
        for operation_id, (version, ids_total) in self._named.items():
            if operation_id in ended:
                continue
            if ids_total >= stale_before or not room:
                page.first_version = version
                break
            page.opened_ids.append(operation_id)
            room -= 1
        draft.put(_PAGES, KEY, page)
        return page

    def apply(self, page: OpenOperationsPage) -> None:
        self._version += 1
        self._ids_total += len(page.opened_ids) + len(page.ended_ids)
        place = self._version, self._ids_total
        for operation_id in page.opened_ids:
            self._named[operation_id] = place
            self._named.move_to_end(operation_id)
        for operation_id in page.ended_ids:
            self._named.pop(operation_id, None)
