"""A phone's lists are read from its history, which costs as much as many payments. They are only short cuts, so while
payments wait they get a share of the leader's time and no more."""

from __future__ import annotations

import time
from collections.abc import Callable

from node.service.limits import HABITS_BURST_S, HABITS_SHARE


class Budget:
    def __init__(self, payments_waiting: Callable[[], int], monotonic: Callable[[], float] = time.monotonic) -> None:
        self._payments_waiting = payments_waiting
        self._monotonic = monotonic
        self._paid_off_s = 0.0  # when the share will have made up for what was spent

    def is_spent(self) -> bool:
        owed_s = (self._paid_off_s - self._monotonic()) * HABITS_SHARE
        return owed_s > HABITS_BURST_S and self._payments_waiting() > 0

    def spend(self, cpu_s: float) -> None:
        """A leader without payments may go beyond its share, and is not kept paying for that for long."""
        now_s = self._monotonic()
        latest_s = now_s + 2 * HABITS_BURST_S / HABITS_SHARE
        self._paid_off_s = min(max(self._paid_off_s, now_s) + cpu_s / HABITS_SHARE, latest_s)
