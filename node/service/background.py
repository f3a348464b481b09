"""Runs background tasks on the service's event loop for the lifetime of the node."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

TICK_S = 0.1


def start(work: Coroutine[Any, Any, None], die: Callable[[BaseException], None]) -> asyncio.Task[None]:
    """Start a background task, and call `die` if it raises an exception.

    Nothing awaits the task, so its failure would otherwise go unnoticed while, for example, holds stopped expiring.
    """

    def ended(task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            die(error)

    task = asyncio.create_task(work)
    task.add_done_callback(ended)
    return task


async def pause(seconds: float) -> None:
    """Sleep until the multiple of `TICK_S` that is nearest to `seconds` from now.

    Periodic jobs then share one wake-up of the event loop, which costs more than most of their steps. A pause below
    `TICK_S` is not rounded, because it could become zero.
    """
    if seconds >= TICK_S:
        now_s = asyncio.get_running_loop().time()
        seconds = round((now_s + seconds) / TICK_S) * TICK_S - now_s
    await asyncio.sleep(seconds)


async def repeat(step: Callable[[], Awaitable[object]], pause_s: float) -> None:
    """Call `step` repeatedly until cancelled, pausing for about `pause_s` seconds after each call."""
    while True:
        await step()
        await pause(pause_s)
