"""Runs concurrent requests stage by stage, which costs less than giving each an asyncio task."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, cast

STAGES_IN_ITERATION_MAX = 32  # so that a coroutine that polls with `asyncio.sleep(0)` cannot block the loop
# `asyncio.current_task` has no public setter. Python 3.14 and 3.15 have this private one.
_set_current_task = asyncio.tasks._swap_current_task  # type: ignore[attr-defined]


class _NextStage:
    __await__ = (None,).__iter__


NEXT_STAGE = cast("Awaitable[None]", _NextStage())  # `asyncio.sleep(0)` without a Python call


class Lockstep:
    """Runs coroutines in turns: each runs up to its next `await NEXT_STAGE` before any of them goes further.

    A short stage that runs for many requests in a row stays in the processor's caches and branch predictor, which makes
    it up to a third cheaper. Switching between asyncio's own tasks would cost as much as that saves.
    """

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._ready: list[LockstepTask] = []

    def schedule(self, task: LockstepTask) -> None:
        if not self._ready:
            self._loop.call_soon(self._run)
        self._ready.append(task)

    def _run(self) -> None:
        tasks, self._ready = self._ready, []
        for _ in range(STAGES_IN_ITERATION_MAX):
            if not (tasks := self.run_stage(tasks)):
                return
        for task in tasks:
            self.schedule(task)

    def run_stage(self, tasks: list[Any]) -> list[LockstepTask]:
        """Resume each task once, and return those that can go on at once."""
        loop, ready = self._loop, []
        try:
            for task in tasks:
                _set_current_task(loop, task)
                try:
                    if task.must_cancel:
                        task.must_cancel = False
                        future = task.coroutine.throw(asyncio.CancelledError())
                    else:
                        future = task.coroutine.send(None)
                except StopIteration as stop:
                    task.on_done(stop.value)
                except (Exception, asyncio.CancelledError) as error:
                    task.on_done(error)
                else:
                    if future is None:
                        ready.append(task)
                    else:
                        future._asyncio_future_blocking, task.awaited = False, future  # as in `asyncio.Task`
                        future.add_done_callback(task.wake)
                        task.must_cancel = task.must_cancel and not future.cancel()
        finally:
            _set_current_task(loop, None)
        return ready


class LockstepTask:
    """A coroutine in a `Lockstep`, with the methods of `asyncio.Task` that time-outs use ("Extending asyncio" in
    Python's manual). It has no context of its own, so it must not set context variables.

    `on_done` receives the coroutine's result or exception, and must not raise.
    """

    __slots__ = ("_cancellations", "_lockstep", "awaited", "coroutine", "must_cancel", "on_done")

    def __init__(self, lockstep: Lockstep, on_done: Callable[[Any], None]) -> None:
        self._lockstep, self.on_done = lockstep, on_done
        self.awaited: asyncio.Future[Any] | None = None

    def start(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        """Run a coroutine. The task's previous coroutine must have ended."""
        self.coroutine, self.must_cancel, self._cancellations = coroutine, False, 0
        self._lockstep.schedule(self)

    def wake(self, _: object) -> None:
        """Run the next stage now. Another iteration of a busy loop would bring the task's time-outs closer."""
        self.awaited = None
        if self._lockstep.run_stage([self]):
            self._lockstep.schedule(self)

    def done(self) -> bool:
        return inspect.getcoroutinestate(self.coroutine) == inspect.CORO_CLOSED

    def cancel(self) -> None:
        self._cancellations += 1
        self.must_cancel = self.awaited is None or not self.awaited.cancel()

    def cancelling(self) -> int:
        return self._cancellations

    def uncancel(self) -> int:
        self._cancellations -= 1
        return self._cancellations
