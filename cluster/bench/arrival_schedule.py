"""Schedules the calls of a load, either closed-loop or open-loop.

A closed-loop caller waits for each answer before it calls again, so a stall affects only a few calls and no percentile
shows it. Real people do not wait for each other. In an open-loop load, calls fall due at random times whatever the
cluster does, and each latency is measured from the due time.
"""

from __future__ import annotations

import asyncio
import random
import time


class ArrivalSchedule:
    """Schedules calls for `seconds` from now: at random at `per_second` if given, and otherwise back to back."""

    def __init__(self, seconds: float, per_second: float = 0.0) -> None:
        self._per_second = per_second
        self._due_s = time.perf_counter()
        self.end_s = self._due_s + seconds

    def next_due_s(self) -> float | None:
        """Return the next call's due time, or None when the run is over. A past time means that no caller was free."""
        if self._per_second:
            self._due_s += random.expovariate(self._per_second)
        else:
            self._due_s = time.perf_counter()
        return self._due_s if self._due_s < self.end_s else None

    async def turn(self) -> float | None:
        """Wait until the next call is due, and return its due time, or None when the run is over."""
        due_s = self.next_due_s()
        if due_s is None or not self._per_second or (early_s := due_s - time.perf_counter()) <= 0:
            return due_s
        await asyncio.sleep(early_s)
        return min(due_s, time.perf_counter())  # Timers have millisecond resolution and may fire early.

    def counts(self, answered_s: float) -> bool:
        """Return whether an answer at this time counts for this run. In an open-loop run, every answer counts."""
        return bool(self._per_second) or answered_s <= self.end_s
