"""This module cancels ledger calls at their deadlines, with one timer for all of them.

asyncio.timeout() sets and cancels a timer for each call, which costs more than building a screen.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import Any, TypeVar

Result = TypeVar("Result")
CHECK_EVERY_S = 0.02  # so a call may end this much later than its deadline


class Deadlines:
    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self._due_s: dict[asyncio.Task[Any] | None, float] = {}
        self._is_checking = False

    async def wait(self, call: Awaitable[Result], until_s: float) -> Result:
        """Return the call's result, or cancel it and raise TimeoutError at `until_s`, a time of the loop's clock. A
        task can wait for only one call at a time."""
        task = asyncio.current_task(self.loop)
        self._due_s[task] = until_s
        if not self._is_checking:
            self._is_checking = True
            self.loop.call_later(CHECK_EVERY_S, self._cancel_overdue)
        try:
            return await call
        except asyncio.CancelledError:
            if task is not None and task not in self._due_s and task.cancelling() == 1:
                raise TimeoutError from None
            raise
        finally:
            if self._due_s.pop(task, None) is None and task is not None:
                task.uncancel()

    def _cancel_overdue(self) -> None:
        now_s = self.loop.time()
        for task in [task for task, due_s in self._due_s.items() if due_s <= now_s and task is not None]:
            del self._due_s[task]
            task.cancel()
        self._is_checking = bool(self._due_s)
        if self._is_checking:
            self.loop.call_later(CHECK_EVERY_S, self._cancel_overdue)
