"""Reports walk through the history, which takes long and can wait: they have a few threads of their own, so that no
phone's menu and no reader of the feed stands behind them. A call does a part, and says where the next one goes on."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from node.service import limits
from node.service.rpc.errors import QueueFullError

T = TypeVar("T")


IsOver = Callable[[], bool]


class ReportThreads:
    def __init__(
        self, queue_full: Callable[[str, str], QueueFullError], monotonic: Callable[[], float] = time.monotonic
    ) -> None:
        """`queue_full`: see NodeMetrics.queue_full."""
        self._queue_full = queue_full
        self._pool = ThreadPoolExecutor(limits.REPORT_THREADS, "kibubu-reports")
        self._monotonic = monotonic
        self._inside = 0

    async def run(self, work: Callable[[IsOver], T], *, goes_on: bool = False) -> T:
        """`work` asks after each step whether its time is over. Raises QueueFullError when too many wait already; not
        for what `goes_on`, of which somebody has read a part."""
        if self._inside >= limits.REPORT_THREADS + limits.REPORTS_WAITING_MAX and not goes_on:
            raise self._queue_full(
                "reports", f"busy: {self._inside} reports are being made here; try later, or ask another node"
            )
        self._inside += 1
        try:  # when its caller has gone before its turn, it is never begun
            return await asyncio.get_running_loop().run_in_executor(self._pool, self._in_turn, work)
        finally:
            self._inside -= 1

    def _in_turn(self, work: Callable[[IsOver], T]) -> T:
        end_s = self._monotonic() + limits.REPORT_S_MAX
        return work(lambda: self._monotonic() >= end_s)

    def close(self) -> None:
        """Wait for what runs: nobody may read a store that is closed."""
        self._pool.shutdown(cancel_futures=True)


@dataclass(frozen=True, slots=True)
class _Run(Generic[T]):
    answer: asyncio.Future[T]
    is_unwanted: threading.Event
    callers: set[object] = field(default_factory=set)


class OneAtATime(Generic[T]):
    """Work through the whole history: who asks while it runs gets the same answer, and it ends when the last caller has
    gone. `work` is given a function to look at now and then: once that says True, nobody wants the answer."""

    def __init__(self, work: Callable[[Callable[[], bool]], T], name: str) -> None:
        self._work = work
        self._pool = ThreadPoolExecutor(1, name)
        self._run: _Run[T] | None = None

    async def answer(self) -> T:
        run, caller = self._run, object()
        while run is not None and run.is_unwanted.is_set() and not run.answer.done():
            await asyncio.wait([run.answer])
            run = self._run
        if run is None or run.answer.done():
            run = self._run = self._begin()
        run.callers.add(caller)
        try:
            return await asyncio.shield(run.answer)
        finally:
            run.callers.discard(caller)
            if not run.callers:
                run.is_unwanted.set()

    def _begin(self) -> _Run[T]:
        is_unwanted = threading.Event()
        answer = asyncio.get_running_loop().run_in_executor(self._pool, self._work, is_unwanted.is_set)
        answer.add_done_callback(lambda done: done.cancelled() or done.exception())  # perhaps nobody else looks
        return _Run(answer, is_unwanted)

    def close(self) -> None:
        """Stop what runs, and wait for it."""
        if self._run is not None:
            self._run.is_unwanted.set()
        self._pool.shutdown(cancel_futures=True)
