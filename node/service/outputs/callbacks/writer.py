"""The one writer of deliveries and queues, for one term. Memory runs ahead of the log by one entry; when that entry
may be lost, so is the lead, and the next leader begins from what is stored."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable

from kibubu.raft.v1 import raft_pb2

from node.ledger.history import BrokenHistoryError
from node.service.outputs.callbacks.draft import Draft
from node.service.outputs.callbacks.limits import PAGE_DELIVERIES_MAX, UNWRITTEN_CHANGES_MAX
from node.service.payments.view import LedgerView
from node.service.rpc.actors import Actor, current_actor, jointly, write_for
from node.service.rpc.admission import Admission, Applied
from node.service.rpc.errors import QueueFullError, UnknownOutcomeError

FULL_PAUSE_S = 0.2
LINGER_S = 0.05  # that a change which is not urgent waits for others to share its log entry
Change = Callable[[Draft], None]


class Writer:
    def __init__(self, view: LedgerView, admission: Admission, term: int, on_written: Callable[[Draft], None]) -> None:
        self._view, self._admission, self._term, self._on_written = view, admission, term, on_written
        self._changes: deque[tuple[Change, Actor | None]] = deque()
        self._written = self._added = 0
        self._has_changes, self._has_progressed = asyncio.Event(), asyncio.Event()
        self._has_ended = self._is_lingering = False

    @property
    def is_behind(self) -> bool:
        return len(self._changes) >= UNWRITTEN_CHANGES_MAX

    def add(self, change: Change, *, is_urgent: bool = True) -> None:
        self._changes.append((change, current_actor()))
        self._added += 1
        if is_urgent or len(self._changes) >= PAGE_DELIVERIES_MAX:
            self._has_changes.set()
        elif not self._is_lingering:
            self._is_lingering = True
            asyncio.get_running_loop().call_later(LINGER_S, self._stop_lingering)

    def _stop_lingering(self) -> None:
        self._is_lingering = False
        self._has_changes.set()

    async def flush(self) -> None:
        """Returns when all that was added so far is in the log."""
        added = self._added
        while self._written < added:
            if self._has_ended:
                raise UnknownOutcomeError("leadership was lost; ask again")
            self._has_progressed.clear()
            await self._has_progressed.wait()

    async def run(self) -> None:
        """Ends with a ServiceError when the lead is lost."""
        try:
            while await self._has_changes.wait():
                self._has_changes.clear()
                due = self._added
                while self._written < due:
                    await self._write()
        finally:
            self._has_ended = True
            self._has_progressed.set()

    async def _write(self) -> None:
        draft, actors = Draft(self._view.store, self._view.time_ns()), list[Actor | None]()
        while self._changes and not draft.is_full:
            change, actor = self._changes.popleft()
            change(draft)
            actors.append(actor)
        write_for(jointly(actors))
        if commands := draft.close():
            applied = await self._submit(commands)
            if any(outcome.status for outcome in applied.commands):
                raise BrokenHistoryError(f"the ledger refused a document of callbacks at {applied.position}")
        self._written += len(actors)
        self._on_written(draft)
        self._has_progressed.set()

    async def _submit(self, commands: list[raft_pb2.Command]) -> Applied:
        while True:
            try:
                return await self._admission.submit(commands=commands, wait_s=None, term=self._term)
            except QueueFullError:
                await asyncio.sleep(FULL_PAUSE_S)
