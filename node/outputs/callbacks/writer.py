"""The only writer of deliveries and queues, for one term.

Changes update the queues in memory before their log entry is applied. If that entry may be lost, this node has lost the
leadership too, and the next leader starts from the stored records.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from node.outputs.callbacks.draft import DeliveryDraft
from node.outputs.callbacks.limits import PAGE_DELIVERIES_MAX, UNWRITTEN_CHANGES_MAX, WRITE_BYTES_MAX
from node.service.payments.view import LedgerView
from node.service.records.writer import Writer
from node.service.rpc.admission import Admission
from node.service.rpc.errors import QueueFullError, UnknownOutcomeError

FULL_PAUSE_S = 0.2
LINGER_S = 0.05  # how long a change that is not urgent waits for others to share its log entry


class DeliveryWriter(Writer[DeliveryDraft]):
    def __init__(
        self, view: LedgerView, admission: Admission, term: int, on_written: Callable[[DeliveryDraft], None]
    ) -> None:
        super().__init__(admission, term)
        self._view, self._on_written = view, on_written
        self._waiting = 0  # the changes that no transaction has taken yet
        self._has_changes, self._has_progressed = asyncio.Event(), asyncio.Event()
        self._has_ended = self._is_lingering = False

    @property
    def is_behind(self) -> bool:
        return self._waiting >= UNWRITTEN_CHANGES_MAX

    def add(self, change: Callable[[DeliveryDraft], None], *, is_urgent: bool = True) -> None:
        self._enqueue((change,))
        self._waiting += 1
        if is_urgent or self._waiting >= PAGE_DELIVERIES_MAX:
            self._has_changes.set()
        elif not self._is_lingering:
            self._is_lingering = True
            asyncio.get_running_loop().call_later(LINGER_S, self._stop_lingering)

    def _stop_lingering(self) -> None:
        self._is_lingering = False
        self._has_changes.set()

    async def flush(self) -> None:
        """Wait until every change that was added so far is in the log."""
        added = self._changes_added
        while self._changes_done < added:
            if self._has_ended:
                raise UnknownOutcomeError("leadership was lost, so the outcome is unknown; retry the request")
            self._has_progressed.clear()
            await self._has_progressed.wait()

    async def run(self) -> None:
        """Write until the leadership is lost, which raises a ServiceError."""
        try:
            while await self._has_changes.wait():
                self._has_changes.clear()
                due = self._changes_added
                while self._changes_done < due:
                    await self._write()
        finally:
            self._has_ended = True
            self._has_progressed.set()

    async def _write(self) -> None:
        draft = DeliveryDraft(self._view.store, self._view.time_ns())
        taken = [call for call in self._run_queued(draft, WRITE_BYTES_MAX) if call.results]
        self._waiting -= len(taken)
        commands = draft.close()
        while commands:
            try:
                if not await self._submit(commands, taken):
                    raise RuntimeError("the ledger refused a callback record")
                break
            except QueueFullError:
                await asyncio.sleep(FULL_PAUSE_S)
        self._complete(taken)
        self._on_written(draft)
        self._has_progressed.set()
