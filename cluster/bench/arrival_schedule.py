"""When the calls of a load are due.

A caller who waits for its answer before it asks again is never due while the cluster stands still, so a stall meets a
handful of calls and no percentile shows it. People do not wait for each other. By a timetable, calls fall due at random
moments whatever the cluster does, and the time of each counts from its moment.
"""

from __future__ import annotations

import asyncio
import random
import time


class ArrivalSchedule:
    """From now, for so many seconds. Without `per_second`, each caller is due again as soon as it is answered."""

    def __init__(self, seconds: float, per_second: float = 0.0) -> None:
        self._per_second = per_second
        self._due_s = time.perf_counter()
        self.end_s = self._due_s + seconds

    def next_due_s(self) -> float | None:
        """None = the timetable is over. A moment that has passed was waiting for a free caller."""
        if self._per_second:
            self._due_s += random.expovariate(self._per_second)
        else:
            self._due_s = time.perf_counter()
        return self._due_s if self._due_s < self.end_s else None

    async def turn(self) -> float | None:
        """Waits for the next moment, and returns it."""
        due_s = self.next_due_s()
        if due_s is None or not self._per_second or (early_s := due_s - time.perf_counter()) <= 0:
            return due_s
        await asyncio.sleep(early_s)
        return min(due_s, time.perf_counter())  # timers count whole milliseconds, and may be early

    def counts(self, answered_s: float) -> bool:
        """Whether what was answered then is work of this stretch. By a timetable all is that fell due in it."""
        return bool(self._per_second) or answered_s <= self.end_s
