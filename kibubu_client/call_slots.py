"""Limits how many calls of one method a client has at the nodes at once.

Without a limit, a burst queues inside the leader until its attempts time out. The retries then keep the leader busy
with calls that nobody waits for any more, and hardly any completes. Slow attempts lower the limit and fast ones raise
it, so that many clients together also send no more than the leader answers in time.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict

CALLS_AT_ONCE_MIN, CALLS_AT_ONCE_MAX = 8, 128
SLOW_S = 1.0  # a third of the time after which an attempt is abandoned
_GROWTH = 0.25  # for each fast attempt; a slow one takes a whole slot away


class CallSlots:
    """A semaphore whose limit follows the response time. Callers get their slots in order."""

    def __init__(self) -> None:
        self._limit: float = CALLS_AT_ONCE_MAX
        self._taken = 0
        self._waiting = OrderedDict[asyncio.Future[None], None]()

    async def take(self, wait_s: float) -> bool:
        """Take a slot, or return False if none becomes free within `wait_s`."""
        if self._taken < self._limit:
            self._taken += 1
            return True
        turn = asyncio.get_running_loop().create_future()
        self._waiting[turn] = None
        try:
            await asyncio.wait([turn], timeout=wait_s)
        except asyncio.CancelledError:
            if turn.done():
                self._pass_on()
            raise
        finally:
            self._waiting.pop(turn, None)
        return turn.done()

    def release(self, took_s: float) -> None:
        change = -1 if took_s >= SLOW_S else _GROWTH
        self._limit = min(max(self._limit + change, CALLS_AT_ONCE_MIN), CALLS_AT_ONCE_MAX)
        self._pass_on()

    def _pass_on(self) -> None:
        self._taken -= 1
        while self._waiting and self._taken < self._limit:
            self._taken += 1
            self._waiting.popitem(last=False)[0].set_result(None)
