"""When the next round of payments begins.

A round costs the cluster as much as a hundred payments in it. If each began as soon as a payment is there, a few
hundred payments a second would take all processors, and everybody would wait longer. So payments gather while a round
is under way, unless they are many or that round is late.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

ROUNDS_IN_FLIGHT_MAX = 3  # while one is at the sidecar and one in the log, the next gathers
WORTH_A_ROUND = 256  # payments that wait, for each round under way
GATHERING_S_MAX = 0.04


class Pace:
    """Runs on the service's event loop alone."""

    def __init__(self, waiting: Callable[[], int], begin: Callable[[], bool]) -> None:
        """`begin`: takes those that wait; False = none of them needs a round. Who has begun one calls `ended`."""
        self._waiting, self._begin = waiting, begin
        self._loop = asyncio.get_running_loop()
        self._in_flight = 0
        self._is_due = self._is_late = False
        self._gathering: asyncio.TimerHandle | None = None

    def wake(self) -> None:
        """More wait now."""
        if self._is_due or self._in_flight >= ROUNDS_IN_FLIGHT_MAX or not (waiting := self._waiting()):
            return
        if self._is_late or waiting >= WORTH_A_ROUND * self._in_flight:
            self._is_due = True
            self._loop.call_soon(self._start)  # a turn of the loop later: what arrived together shares a round
        elif self._gathering is None:
            self._gathering = self._loop.call_later(GATHERING_S_MAX, self._late)

    def ended(self) -> None:
        self._in_flight -= 1
        self.wake()

    def _late(self) -> None:
        self._is_late = True
        self.wake()

    def _start(self) -> None:
        if self._gathering is not None:
            self._gathering.cancel()
            self._gathering = None
        try:
            self._in_flight += self._begin()  # it may call `wake`, before its own round is counted
        finally:
            self._is_due = self._is_late = False
        self.wake()
