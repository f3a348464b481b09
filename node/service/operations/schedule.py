"""Schedules when the leader advances each open operation.

The schedule is kept only in memory. A new leader rebuilds it by advancing every open operation once.
"""

from __future__ import annotations

import asyncio
import heapq
from collections import Counter, OrderedDict
from collections.abc import Awaitable, Callable

from node.service.operations.kinds import Next
from node.service.operations.operation_limits import CONDITIONS_IN_LOOK_MAX
from node.service.rpc.errors import ServiceError

_STALE_TIMES_MIN = 1_024


class OperationSchedule:
    """The times, conditions and running tasks for which the open operations wait."""

    def __init__(self, on_due: Callable[[], None], on_error: Callable[[Exception], None]) -> None:
        self.backlog: Counter[str] = Counter()  # the number of running tasks, by business
        self.working: dict[bytes, asyncio.Task[None]] = {}
        self._on_due, self._on_error = on_due, on_error
        self._woken: OrderedDict[bytes, None] = OrderedDict()
        self._times_ns: dict[bytes, int] = {}
        self._heap: list[tuple[int, bytes]] = []  # may contain outdated times
        self._conditions: OrderedDict[bytes, Callable[[], bool]] = OrderedDict()

    def wake(self, operation_id: bytes) -> None:
        self._woken[operation_id] = None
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
        for _ in range(min(len(self._conditions), CONDITIONS_IN_LOOK_MAX)):
            operation_id, is_met = self._conditions.popitem(last=False)
            if is_met():
                self.wake(operation_id)
            else:
                self._conditions[operation_id] = is_met

    def has_due(self, now_ns: int) -> bool:
        return bool(self._woken or (self._heap and self._heap[0][0] <= now_ns))

    def take_due(self, now_ns: int) -> bytes | None:
        """Return the next due operation, or None. Woken operations come first, because a caller may be waiting."""
        if self._woken:
            return self._woken.popitem(last=False)[0]
        while self.has_due(now_ns):
            time_ns, operation_id = heapq.heappop(self._heap)
            if self._times_ns.get(operation_id) == time_ns:
                del self._times_ns[operation_id]
                return operation_id
        return None

    def close(self) -> None:
        for task in self.working.values():
            task.cancel()
