"""Runs reports in a few dedicated threads, so that their long history scans delay neither menus nor the feed.

Each call does part of a report, and returns where the next call should resume.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from node.service import limits, sources
from node.service.rpc.errors import QueueFullError

IsOver = Callable[[], bool]


class ReportThreads:
    def __init__(self, queue_full: Callable[[str, str], QueueFullError]) -> None:
        """`queue_full` counts a refusal and returns its error, like `NodeMetrics.queue_full`."""
        self._queue_full = queue_full
        self._pool = ThreadPoolExecutor(limits.REPORT_THREADS, "kibubu-reports")
        self._inside = 0

    async def run[T](self, work: Callable[[IsOver], T], *, continues: bool = False) -> T:
        """Run `work` in a report thread. It receives a function that returns whether its time is up.

        Raises QueueFullError if too many reports are queued, unless `continues` marks a partly read report.
        """
        if self._inside >= limits.REPORT_THREADS + limits.REPORTS_WAITING_MAX and not continues:
            raise self._queue_full(
                "reports",
                f"busy: this node already has {self._inside} reports in progress; try again later, or use another node",
            )
        self._inside += 1
        try:  # If the caller disconnects while the work is queued, it never starts.
            return await asyncio.get_running_loop().run_in_executor(self._pool, _with_time_limit, work)
        finally:
            self._inside -= 1

    def close(self) -> None:
        """Cancel queued reports and wait for running ones, so that the store can be closed safely."""
        self._pool.shutdown(cancel_futures=True)


def _with_time_limit[T](work: Callable[[IsOver], T]) -> T:
    end_s = sources.monotonic() + limits.REPORT_S_MAX
    return work(lambda: sources.monotonic() >= end_s)


@dataclass(frozen=True, slots=True)
class _Run[T]:
    answer: asyncio.Future[T]
    is_unwanted: threading.Event
    callers: set[object] = field(default_factory=set)


class OneAtATime[T]:
    """Runs one long job at a time in a thread, and gives all concurrent callers the same result.

    `work` receives a function to poll, which returns True once the last caller has gone and the job should stop.
    """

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
        # avoids a warning if nobody awaits it
        answer.add_done_callback(lambda done: done.cancelled() or done.exception())
        return _Run(answer, is_unwanted)

    def close(self) -> None:
        """Ask the running job to stop, and wait for it."""
        if self._run is not None:
            self._run.is_unwanted.set()
        self._pool.shutdown(cancel_futures=True)
