"""The one writer of operations. A round advances what is due, takes the changes that callers want, and puts all of it
into one log entry; the next begins when that is applied. A round is proposed only in the term in which it was made."""

from __future__ import annotations

import asyncio
import logging
import traceback
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, TypeVar

from node.ledger.tiers import NS
from node.service import background
from node.service.operations import listing, stored
from node.service.operations.kinds import Next
from node.service.operations.lifecycle import Life, Round
from node.service.operations.open_operations import OpenOperations
from node.service.operations.operation_limits import QUEUED_CHANGES_MAX, ROUND_BYTES_MAX, ROUND_CHANGES_MAX
from node.service.operations.refusals import RefusedError
from node.service.operations.schedule import Agenda
from node.service.payments.scheduling import Claims
from node.service.payments.view import LedgerView
from node.service.rpc.actors import Actor, current_actor, jointly, write_for
from node.service.rpc.admission import Admission
from node.service.rpc.errors import NotAppliedError, ServiceError, UnknownOutcomeError
from node.service.rpc.guard import Guard
from node.service.rpc.read_barrier import ReadBarrier
from node.storage.damage import STORAGE_FAILURES

_log = logging.getLogger("kibubu.service")
LOOK_S = 0.1
_AFTER_FAULT_S = 10
T = TypeVar("T")


@dataclass(slots=True)
class _Call:
    changes: Sequence[Callable[[Round], Any]]
    future: asyncio.Future[list[Any]]
    results: list[Any] = field(default_factory=list)
    is_partly_applied: bool = False  # it did not fit one round
    actor: Actor | None = field(default_factory=current_actor)
    has_written: bool = False  # in the current round


class Rounds:
    def __init__(
        self, view: LedgerView, life: Life, claims: Claims, admission: Admission, barrier: ReadBarrier, guard: Guard
    ) -> None:
        self._view, self._life, self._claims = view, life, claims
        self._admission, self._barrier, self._guard = admission, barrier, guard
        self.agenda = Agenda(self._start, self._report)
        self._open = OpenOperations()
        self._term = 0  # of which the agenda and the open operations are; 0 = they must be loaded
        self._look_ns = view.time_ns()
        self._calls: deque[_Call] = deque()
        self._task: asyncio.Task[None] | None = None

    async def write_all(self, changes: Sequence[Callable[[Round], T]]) -> list[T | Exception]:
        """What each change returned, once it is in the log, or what it raised, which undid its writes."""
        if sum(len(call.changes) for call in self._calls) + len(changes) > QUEUED_CHANGES_MAX:
            raise self._guard.queue_full("commands", "too many operations wait; nothing was applied")
        call = _Call(changes, asyncio.get_running_loop().create_future())
        self._calls.append(call)
        self._start()
        return await call.future

    def is_busy(self, draft: Round, operation_id: bytes) -> bool:
        """Whether its work runs or its payment is being decided. Either wakes it when it is over."""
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
        """Looks, and waits until all that can be done now is done."""
        await self.look()
        while tasks := [*self.agenda.working.values(), *filter(None, [self._task])]:
            await asyncio.wait(tasks)

    def _start(self) -> None:
        if self._task is None:
            self._task = asyncio.create_task(self._write_while_needed())

    async def _write_while_needed(self) -> None:
        try:
            await self._take_over()
            # What falls due between two looks goes along with a round, and gets none of its own.
            while self._calls or self.agenda.has_due(self._look_ns):
                await self._round(Round(self._view.store, self._view.time_ns(), self._claims, self._open))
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
            self._open = await asyncio.to_thread(OpenOperations.load, self._view.store)
            self._term, at_once = term, Next(time_ns=1)
            for operation_id in self._open:
                self.agenda.plan(operation_id, "", at_once)

    def _forget(self) -> None:
        self.agenda.close()
        self._term, self._open, self.agenda = 0, OpenOperations(), Agenda(self._start, self._report)

    async def _round(self, draft: Round) -> None:
        try:
            self._advance_due(draft)
            taken = self._take_calls(draft)
            for (business, account), operation_ids in draft.created.items():
                listing.add(draft, business, account, operation_ids)
            page = self._open.write(draft, [*draft.opened], draft.ended) if draft.opened or draft.ended else None
            write_for(jointly(call.actor for call in taken if call.has_written))
            await self._commit(draft, has_callers=bool(taken))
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
        self._answer(taken)

    def _advance_due(self, draft: Round) -> None:
        for _ in range(ROUND_CHANGES_MAX):
            if draft.size_bytes >= ROUND_BYTES_MAX // 2 or (operation_id := self.agenda.take_due(draft.now_ns)) is None:
                return
            if operation_id not in self._open or self.is_busy(draft, operation_id):
                continue
            savepoint = draft.savepoint()
            try:
                operation = draft.operation(operation_id)
                if operation is not None and not stored.is_final(operation):
                    self._life.advance(draft, operation)
            except Exception as error:  # one operation that this program cannot go on with must not stop the others
                draft.rollback(savepoint)
                self._report(error)
                draft.steps[operation_id] = "", Next(draft.now_ns + _AFTER_FAULT_S * NS)

    def _take_calls(self, draft: Round) -> list[_Call]:
        taken, room = list[_Call](), ROUND_CHANGES_MAX
        for call in self._calls:
            taken.append(call)
            savepoint, call.has_written = draft.savepoint(), False
            for change in () if call.future.done() else call.changes[len(call.results) :]:
                if not room or draft.size_bytes >= ROUND_BYTES_MAX:
                    return taken
                call.results.append(self._tried(draft, change))
                call.has_written = draft.savepoint() > savepoint
                room -= 1
        return taken

    def _tried(self, draft: Round, change: Callable[[Round], T]) -> T | Exception:
        savepoint = draft.savepoint()
        try:
            return change(draft)
        except Exception as error:
            draft.rollback(savepoint)
            if not isinstance(error, RefusedError | ServiceError):
                self._report(error)
            return error

    async def _commit(self, draft: Round, *, has_callers: bool) -> None:
        if commands := draft.commands():
            applied = await self._admission.submit(commands=commands, wait_s=None, term=self._term)
            if any(outcome.status for outcome in applied.commands):
                raise UnknownOutcomeError("another change came between; ask again with the same id")
        elif has_callers:
            await self._barrier()  # only a proven leader may answer from what it has
        else:
            await asyncio.sleep(0)

    def _answer(self, taken: Sequence[_Call]) -> None:
        for call in taken:
            if not call.future.done():
                if len(call.results) < len(call.changes):
                    call.is_partly_applied = bool(call.results)
                    return
                call.future.set_result(call.results)
            self._calls.popleft()

    def _give_up(self, error: Exception) -> None:
        """Callers ask again, and the next look goes on with the rest."""
        if not isinstance(error, ServiceError):
            self._report(error)
        surely_not = isinstance(error, NotAppliedError)
        if not surely_not:
            self._forget()
        unknown = UnknownOutcomeError("no outcome is known; ask again with the same id")
        while self._calls:
            call = self._calls.popleft()
            if not call.future.done():
                call.future.set_exception(error if surely_not and not call.is_partly_applied else unknown)

    def _report(self, error: Exception) -> None:
        """Where it happened, never what the error says, which may quote a request."""
        if isinstance(error, STORAGE_FAILURES):
            self._guard.on_storage_failure(error)
        where = "".join(traceback.format_tb(error.__traceback__))
        _log.error("an operation could not go on: %s\n%s", type(error).__name__, where)
