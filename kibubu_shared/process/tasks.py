"""Waits for cancelled work to end."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import Any


async def cancel_all(tasks: Iterable[asyncio.Task[None]]) -> list[Exception]:
    """Cancel the tasks and wait for them. Return the errors of those that failed."""
    ending = [*tasks]
    for task in ending:
        task.cancel()
    return [one for one in await asyncio.gather(*ending, return_exceptions=True) if isinstance(one, Exception)]


async def in_thread[T](function: Callable[..., T], *arguments: Any) -> T:
    """Call a function in a thread. If cancelled, wait for it, so that it cannot write after its successor has begun."""
    call = asyncio.ensure_future(asyncio.to_thread(function, *arguments))
    try:
        return await asyncio.shield(call)
    except asyncio.CancelledError:
        await asyncio.gather(call, return_exceptions=True)
        raise
