"""Runs background tasks on the service's event loop for the lifetime of the node."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any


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


async def repeat(step: Callable[[], Awaitable[object]], pause_s: float) -> None:
    """Call `step` repeatedly until cancelled, pausing for `pause_s` seconds after each call."""
    while True:
        await step()
        await asyncio.sleep(pause_s)
