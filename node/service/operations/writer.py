"""The single writer of operations, which commits them in batches and schedules when each open one is advanced.

A batch advances the operations that are due, runs the callers' queued changes, and becomes one log entry. The next
batch begins once that entry is applied. A batch is proposed only in the Raft term in which it was built.
"""

from __future__ import annotations

import asyncio
import heapq
import logging
import traceback
from collections import Counter, OrderedDict
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import TypeVar

from kibubu.business.v1.operations_pb2 import OpenOperationsPage

from node.ledger.tiers import NS
from node.service import background
from node.service.operations import stored
from node.service.operations.kinds import Next
from node.service.operations.lifecycle import Lifecycle, OperationBatch
from node.service.operations.operation_limits import (
    CONDITIONS_IN_POLL_MAX,
    QUEUED_CHANGES_MAX,
    ROUND_BYTES_MAX,
    ROUND_CHANGES_MAX,
)
from node.service.operations.paging import paced
from node.service.operations.refusals import RefusedError
from node.service.operations.stored import Draft
from node.service.payments.scheduling import Claims
from node.service.payments.view import LedgerView
from node.service.records.codecs import TEXT_KEY, plain_proto
from node.service.records.record_type import RecordType
from node.service.records.transaction import QueuedCall, Writer
from node.service.rpc.admission import Admission
from node.service.rpc.errors import NotAppliedError, ServiceError, UnknownOutcomeError
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.service.supervision import Jobs
from node.storage.books.ledger_store import LedgerStore
from node.storage.damage import STORAGE_FAILURES

_log = logging.getLogger("kibubu.service")
POLL_S = 0.1
# After a batch that opens CROWD_MIN operations, due ones wait for the next caller's log entry. They wait at most
# LINGER_BATCHES times as long as that batch took, so the wait is noticeable only on a busy leader.
CROWD_MIN, LINGER_BATCHES, LINGER_MAX_S = 4, 3, 0.1
_AFTER_FAULT_S = 10
T = TypeVar("T")
_PAGES = RecordType("operations-open", TEXT_KEY, plain_proto(OpenOperationsPage))
KEY = "all"
SPAN_FACTOR, SPAN_MIN = 4, 1_024  # the pages to read hold about this many IDs per open operation, plus this many
_PAGES_READ_AT_ONCE = 256
_STALE_TIMES_MIN = 1_024


class OperationSchedule:
    """The times, conditions and running tasks for which the open operations wait.

    The schedule is kept only in memory. A new leader rebuilds it by advancing every open operation once.
    """

    def __init__(self, on_due: Callable[[], None], on_error: Callable[[Exception], None]) -> None:
        self.backlog: Counter[str] = Counter()  # the number of running tasks, by business
        self.working: dict[bytes, asyncio.Task[None]] = {}
        self._on_due, self._on_error = on_due, on_error
        self.woken: OrderedDict[bytes, None] = OrderedDict()
        self._times_ns: dict[bytes, int] = {}
        self._heap: list[tuple[int, bytes]] = []  # may contain outdated times
        self._conditions: OrderedDict[bytes, Callable[[], bool]] = OrderedDict()

    def wake(self, operation_id: bytes) -> None:
        self.woken[operation_id] = None
        self._on_due()

    def retry(self, operation_id: bytes) -> None:
        """Retry the operation at a later poll, because an immediate retry would fail again."""
        self._conditions[operation_id] = lambda: True

    def plan(self, operation_id: bytes, business: str, step: Next) -> None:
        """Schedule the operation's next step, replacing any earlier plan."""
        self._conditions.pop(operation_id, None)
        if step.until is not None:
            self._conditions[operation_id] = step.until
        self._set_time(operation_id, step.time_ns)
        if step.work is not None:
            self.backlog[business] += 1
            self.working[operation_id] = asyncio.create_task(self._work(operation_id, business, step.work))

    def _set_time(self, operation_id: bytes, time_ns: int) -> None:
        if not time_ns:
            self._times_ns.pop(operation_id, None)
        elif self._times_ns.get(operation_id) != time_ns:
            self._times_ns[operation_id] = time_ns
            heapq.heappush(self._heap, (time_ns, operation_id))
            if len(self._heap) > 2 * len(self._times_ns) + _STALE_TIMES_MIN:
                self._heap = sorted((due_ns, one) for one, due_ns in self._times_ns.items())

    async def _work(self, operation_id: bytes, business: str, work: Callable[[], Awaitable[object]]) -> None:
        try:
            await work()
        except Exception as error:
            if not isinstance(error, ServiceError):
                self._on_error(error)
            self.retry(operation_id)
        else:
            self.wake(operation_id)
        finally:
            del self.working[operation_id]
            self.backlog[business] -= 1

    def check_conditions(self) -> None:
        """Poll a limited number of conditions in rotation, and wake the operations whose condition is met."""
        for _ in range(min(len(self._conditions), CONDITIONS_IN_POLL_MAX)):
            operation_id, is_met = self._conditions.popitem(last=False)
            if is_met():
                self.wake(operation_id)
            else:
                self._conditions[operation_id] = is_met

    def has_due(self, now_ns: int) -> bool:
        return bool(self.woken or (self._heap and self._heap[0][0] <= now_ns))

    def take_due(self, now_ns: int) -> bytes | None:
        """Return the next due operation, or None. Woken operations come first, because a caller may be waiting."""
        if self.woken:
            return self.woken.popitem(last=False)[0]
        while self.has_due(now_ns):
            time_ns, operation_id = heapq.heappop(self._heap)
            if self._times_ns.get(operation_id) == time_ns:
                del self._times_ns[operation_id]
                return operation_id
        return None

    def close(self) -> None:
        for task in self.working.values():
            task.cancel()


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
        self.schedule = OperationSchedule(self._start, self._report)
        self._open = OpenOperations()
        self._polled_ns = view.time_ns()
        self._task: asyncio.Task[None] | None = None
        self._has_caller, self._linger_until_s = asyncio.Event(), 0.0

    async def write_all(self, changes: Sequence[Callable[[OperationBatch], T]]) -> list[T | Exception]:
        """Run the changes, and return each one's result or exception once logged.

        An exception rolls back that change.
        """
        if self._changes_added - self._changes_done + len(changes) > QUEUED_CHANGES_MAX:
            raise self._guard.queue_full("commands", "too many operations are queued; nothing was applied")
        future = asyncio.get_running_loop().create_future()
        self._enqueue(changes, future)
        self._has_caller.set()
        self._start()
        results: list[T | Exception] = await future
        return results

    def is_busy(self, draft: OperationBatch, operation_id: bytes) -> bool:
        """Return whether the operation's work or payment is in progress. Either one wakes it when it ends."""
        return operation_id in self.schedule.working or draft.is_claimed_by_another(stored.number_of(operation_id))

    async def run(self) -> None:
        try:
            await background.repeat(self.poll, POLL_S)
        finally:
            self._forget()
            if self._task is not None:
                self._task.cancel()

    async def poll(self) -> None:
        self.schedule.check_conditions()
        self._polled_ns = self._view.time_ns()
        if self._admission.ready_term != self._term or self.schedule.has_due(self._polled_ns):
            self._start()

    async def settle(self) -> None:
        """Check for due operations, and wait until all work that is possible now has finished."""
        await self.poll()
        while tasks := [*self.schedule.working.values(), *filter(None, [self._task])]:
            await asyncio.wait(tasks)

    def _start(self) -> None:
        if self._task is None:
            self._task = asyncio.create_task(self._write_while_needed())

    async def _write_while_needed(self) -> None:
        try:
            loop = asyncio.get_running_loop()
            while await self._has_batch():
                began_s = loop.time()
                draft = OperationBatch(self._view.store, self._view.time_ns(), self._claims, self._open)
                await self._write_batch(draft)
                if len(draft.opened) >= CROWD_MIN:
                    self._linger_until_s = loop.time() + min((loop.time() - began_s) * LINGER_BATCHES, LINGER_MAX_S)
        except Exception as error:
            self._give_up(error)
        finally:
            self._task = None

    async def _has_batch(self) -> bool:
        """Wait for a caller if one is expected, and return whether there is anything to write."""
        is_expected = not self._calls and asyncio.get_running_loop().time() < self._linger_until_s
        if is_expected and 0 < len(self.schedule.woken) < ROUND_CHANGES_MAX:
            self._has_caller.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout_at(self._linger_until_s):
                    await self._has_caller.wait()
        await self._load_schedule()
        # Operations that fall due between two polls join a batch, but do not start one.
        return bool(self._calls) or self.schedule.has_due(self._polled_ns)

    async def _load_schedule(self) -> None:
        while not self._term or self._term != self._admission.ready_term:
            self._forget()
            self._guard.check_leader()
            term = self._admission.ready_term
            found, at_once = await asyncio.to_thread(OpenOperations.load, self._view.store), Next(time_ns=1)
            async for operation_id in paced(found):
                self.schedule.plan(operation_id, "", at_once)
            self._term, self._open = term, found

    def _forget(self) -> None:
        self.schedule.close()
        self._term, self._open, self.schedule = 0, OpenOperations(), OperationSchedule(self._start, self._report)

    async def _write_batch(self, draft: OperationBatch) -> None:
        try:
            self._advance_due(draft)
            calls = self._run_queued(draft, ROUND_BYTES_MAX, ROUND_CHANGES_MAX)
            for (business, account), operation_ids in draft.created.items():
                stored.add_to_listing(draft, business, account, operation_ids)
            page = self._open.write(draft, [*draft.opened], draft.ended) if draft.opened or draft.ended else None
            await self._commit(draft, calls)
        except NotAppliedError:
            for operation_id in draft.steps:
                self.schedule.retry(operation_id)
            raise
        finally:
            draft.release_claims()
        if page is not None:
            self._open.apply(page)
        for operation_id, (business, step) in draft.steps.items():
            self.schedule.plan(operation_id, business, step)
        self._complete(calls)

    def _advance_due(self, draft: OperationBatch) -> None:
        draft.woken = [one for one in islice(self.schedule.woken, ROUND_CHANGES_MAX) if one in self._open]
        paid = draft.paid_operations() if draft.woken else {}
        for _ in range(ROUND_CHANGES_MAX):
            if (
                draft.size_bytes >= ROUND_BYTES_MAX // 2
                or (operation_id := self.schedule.take_due(draft.now_ns)) is None
            ):
                return
            if operation_id not in self._open or self.is_busy(draft, operation_id):
                continue
            savepoint = draft.savepoint()
            try:
                operation = paid.pop(operation_id, None) or draft.operation(operation_id)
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

    async def _commit(self, draft: OperationBatch, calls: Sequence[QueuedCall]) -> None:
        if commands := draft.commands():
            if not await self._submit(commands, (call for call in calls if call.has_written)):
                raise UnknownOutcomeError(
                    "a concurrent change interfered, so the outcome is unknown; retry with the same ID"
                )
        elif calls:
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
        self._listed: OrderedDict[bytes, tuple[int, int]] = OrderedDict()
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
        return operation_id in self._listed

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._listed)

    def write(self, draft: Draft, opened: Sequence[bytes], ended: Collection[bytes]) -> OpenOperationsPage:
        """Write and return the next page. Pass it to `apply` once it has been logged."""
        page = OpenOperationsPage(opened_ids=opened, ended_ids=sorted(ended), first_version=self._version + 1)
        stale_before = self._ids_total - SPAN_FACTOR * len(self._listed) - SPAN_MIN
        room = len(opened) + len(ended)
        for operation_id, (version, ids_total) in self._listed.items():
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
            self._listed[operation_id] = place
            self._listed.move_to_end(operation_id)
        for operation_id in page.ended_ids:
            self._listed.pop(operation_id, None)
