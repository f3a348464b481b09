"""Combines concurrent requests into a few batched calls.

Requests queue up while the maximum number of calls is in flight. Otherwise they are sent at once, in a small batch.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from collections.abc import Awaitable, Callable

from kibubu_client.attempts import ATTEMPT_S_MIN
from kibubu_client.errors import NotAppliedError, UnknownOutcomeError
from kibubu_client.reasons import METADATA

# A request, its weight, whether it ends its batch, and its future.
type _Waiting[Ask, Answer] = tuple[Ask, int, bool, asyncio.Future[Answer]]


class Batcher[Ask, Answer]:
    """A queue that sends requests in batches.

    `send` takes a list of requests and returns one response for each, or raises an exception that fails them all.
    """

    def __init__(
        self, send: Callable[[list[Ask]], Awaitable[list[Answer]]], *, weight_max: int, in_flight_max: int
    ) -> None:
        self._send = send
        self._weight_max = weight_max
        self._in_flight_max = in_flight_max
        self._waiting: deque[_Waiting[Ask, Answer]] = deque()
        self._tasks: set[asyncio.Task[None]] = set()
        self._with_reason: set[asyncio.Task[None]] = set()
        self._flush_is_due = False
        # The minimum time between two flushes, unless `gathered_max` requests are waiting.
        self.interval_s, self.gathered_max = 0.0, weight_max
        self._flushed_at_s = -math.inf
        self._timer: asyncio.TimerHandle | None = None

    def submit(self, ask: Ask, *, weight: int = 1, ends_batch: bool = False) -> asyncio.Future[Answer]:
        """Queue a request and return a future for its response.

        With `ends_batch`, no other request may follow it in the same batch. This is not a coroutine, because that would
        add overhead to every payment.
        """
        loop = asyncio.get_running_loop()
        future: asyncio.Future[Answer] = loop.create_future()
        if METADATA.get() is not None:  # An audit reason applies to a whole call, so this request is sent alone.
            task = loop.create_task(self._run([(ask, weight, ends_batch, future)]))
            self._with_reason.add(task)
            task.add_done_callback(self._with_reason.discard)
            return future
        self._waiting.append((ask, weight, ends_batch, future))
        if self._timer is not None and len(self._waiting) >= self.gathered_max:
            self._timer.cancel()
            self._timer, self._flush_is_due = None, False
        if not self._flush_is_due and len(self._tasks) < self._in_flight_max:
            self._wake(loop)
        return future

    def _wake(self, loop: asyncio.AbstractEventLoop) -> None:
        if not self._flush_is_due and self._waiting and len(self._tasks) < self._in_flight_max:
            self._flush_is_due = True
            if (wait_s := self._wait_s()) > 0:
                self._timer = loop.call_later(wait_s, self._flush)
            else:
                loop.call_soon(self._flush)

    def _wait_s(self) -> float:
        is_full = len(self._waiting) >= self.gathered_max
        return 0 if is_full else self._flushed_at_s + self.interval_s - time.monotonic()

    def _flush(self) -> None:
        self._flush_is_due, self._timer, self._flushed_at_s = False, None, time.monotonic()
        loop = asyncio.get_running_loop()
        while self._waiting and len(self._tasks) < self._in_flight_max:
            batch = self._take()
            if batch:
                # The batch leaves at once, because the next iteration of a busy loop is milliseconds away.
                task = asyncio.Task(self._run(batch), loop=loop, eager_start=True)
                if not task.done():
                    self._tasks.add(task)
                    task.add_done_callback(self._finished)

    def _take(self) -> list[_Waiting[Ask, Answer]]:
        batch: list[_Waiting[Ask, Answer]] = []
        weight = 0
        while self._waiting and (not batch or weight + self._waiting[0][1] <= self._weight_max):
            _, more, ends_batch, future = waiting = self._waiting.popleft()
            if future.done():
                continue  # the caller gave up before the request was sent
            batch.append(waiting)
            weight += more
            if ends_batch:
                break
        return batch

    async def _run(self, batch: list[_Waiting[Ask, Answer]]) -> None:
        asks, _, _, futures = zip(*batch, strict=True)
        try:
            answers = await self._send(list(asks))
            if len(answers) != len(asks):
                raise UnknownOutcomeError(f"{len(asks)} requests got {len(answers)} responses; retry with the same ID")
        except Exception as error:
            for future in futures:
                if not future.done():
                    future.set_exception(error)
            return
        is_next_due = self.interval_s and self._waiting and not self._flush_is_due and self._wait_s() <= 0
        if is_next_due and (task := asyncio.current_task()) in self._tasks:
            # The next batch leaves before this one's callers resume, so that the node works while they do.
            self._tasks.discard(task)
            self._flush()
        for future, answer in zip(futures, answers, strict=True):
            if not future.done():
                future.set_result(answer)

    def _finished(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        self._wake(task.get_loop())

    async def close(self) -> None:
        """Cancel the requests that have not been sent, and wait for the calls in flight."""
        while self._waiting:
            self._waiting.popleft()[3].cancel()
        await asyncio.gather(*self._tasks, *self._with_reason, return_exceptions=True)


class DueBatcher[Ask, Answer]:
    """A `Batcher` whose requests each have a deadline. `send` also receives the seconds left until the earliest one."""

    def __init__(
        self, send: Callable[[list[Ask], float], Awaitable[list[Answer]]], *, weight_max: int, in_flight_max: int
    ) -> None:
        self._send = send
        self._batcher = Batcher[tuple[float, Ask], Answer](
            self._send_due, weight_max=weight_max, in_flight_max=in_flight_max
        )

    def pace(self, interval_s: float) -> None:
        self._batcher.interval_s = interval_s

    def gather_at_most(self, count: int) -> None:
        self._batcher.gathered_max = count

    def submit(self, ask: Ask, end_s: float, weight: int = 1) -> asyncio.Future[Answer]:
        """Queue a request whose deadline is `end_s` on the `time.monotonic()` clock, and return its future."""
        return self._batcher.submit((end_s, ask), weight=weight)

    async def _send_due(self, batch: list[tuple[float, Ask]]) -> list[Answer]:
        left_s = min([end_s for end_s, _ in batch]) - time.monotonic()
        if left_s < ATTEMPT_S_MIN:  # One request was queued for too long. The others in the batch can be retried.
            raise NotAppliedError("the deadline passed while the request was queued in the client; nothing was sent")
        return await self._send([ask for _, ask in batch], left_s)

    async def close(self) -> None:
        await self._batcher.close()
