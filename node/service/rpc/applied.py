"""Lets coroutines wait until a log position is applied. The Raft thread wakes the loop only if one is waiting."""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class AppliedSignal:
    def __init__(self, applied_position: Callable[[], int]) -> None:
        self._applied_position = applied_position
        self._loop = asyncio.get_running_loop()
        self._waiting: list[asyncio.Future[None]] = []
        self._is_watched = False

    def notify(self) -> None:
        """Wake the waiters, if there are any. The Raft thread calls this after it has applied entries."""
        if self._is_watched:
            self._is_watched = False
            self._loop.call_soon_threadsafe(self.wake)

    def wake(self) -> None:
        """Wake all waiters, so that they check their conditions again."""
        waiting, self._waiting = self._waiting, []
        for future in waiting:
            _end(future)

    async def wait(self, position: int, wait_s: float) -> None:
        """Wait until more entries may have been applied, or for at most `wait_s` seconds."""
        future: asyncio.Future[None] = self._loop.create_future()
        self._waiting.append(future)
        self._is_watched = True
        if self._applied_position() >= position:  # It was applied after the caller last checked.
            return
        limit = self._loop.call_later(wait_s, _end, future)
        try:
            await future
        finally:
            limit.cancel()
            if future in self._waiting:
                self._waiting.remove(future)


def _end(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
