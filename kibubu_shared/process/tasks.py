"""Runs concurrent work so that a cancellation is never lost, and waits for the cancelled work."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, TypeVar

T = TypeVar("T")


async def run_together(works: Iterable[Coroutine[Any, Any, None]]) -> None:
    """Run until all are done. If one fails, cancel the others and raise an ExceptionGroup.

    Use this where the caller continues after a failure. Before Python 3.13, asyncio.TaskGroup drops a cancellation
    that coincides with a failure, so such a caller could never be stopped.
    """
    tasks = [*map(asyncio.create_task, works)]
    if not tasks:
        return
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_EXCEPTION)
    finally:
        errors = await cancel_all(tasks)
    if errors:
        raise ExceptionGroup("concurrent work failed", errors)


async def cancel_all(tasks: Iterable[asyncio.Task[None]]) -> list[Exception]:
    """Cancel the tasks and wait for them. Return the errors of those that failed."""
    ending = [*tasks]
    for task in ending:
        task.cancel()
    return [one for one in await asyncio.gather(*ending, return_exceptions=True) if isinstance(one, Exception)]


async def in_thread(function: Callable[..., T], *arguments: Any) -> T:
    """Call a function in a thread. If cancelled, wait for it, so that it cannot write after its successor has begun."""
    call = asyncio.ensure_future(asyncio.to_thread(function, *arguments))
    try:
        return await asyncio.shield(call)
    except asyncio.CancelledError:
        await asyncio.gather(call, return_exceptions=True)
        raise
