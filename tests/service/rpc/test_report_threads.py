"""Reports have threads of their own, and what reads the whole history runs once, for as long as somebody waits."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from functools import partial

import pytest
from prometheus_client import CollectorRegistry

from node.service.limits import REPORT_THREADS, REPORTS_WAITING_MAX
from node.service.rpc.errors import QueueFullError
from node.service.rpc.metrics import NodeMetrics
from node.service.rpc.report_threads import IsOver, OneAtATime, ReportThreads


async def test_beyond_a_short_queue_reports_are_refused_and_nobody_else_waits() -> None:
    registry = CollectorRegistry()
    reports, may_end = ReportThreads(NodeMetrics(registry).queue_full), threading.Event()
    begun: list[int] = []

    def work(number: int, _: IsOver) -> int:
        begun.append(number)
        assert may_end.wait(60)
        return number

    full = REPORT_THREADS + REPORTS_WAITING_MAX
    waiting = [asyncio.create_task(reports.run(partial(work, number))) for number in range(full)]
    await asyncio.sleep(0)
    with pytest.raises(QueueFullError, match="busy"):
        await reports.run(partial(work, 99))
    assert registry.get_sample_value("kibubu_queue_refusals_total", {"queue": "reports"}) == 1
    assert await asyncio.to_thread(lambda: "a menu") == "a menu"
    waiting[-1].cancel()  # its caller has gone before its turn: it is never begun, and another has its place
    await asyncio.wait([waiting[-1]])
    await asyncio.sleep(0)
    waiting[-1] = asyncio.create_task(reports.run(partial(work, 100)))
    await asyncio.sleep(0)
    may_end.set()
    assert await asyncio.gather(*waiting) == [*range(full - 1), 100]
    assert full - 1 not in begun
    assert await reports.run(lambda _: 5) == 5
    reports.close()


async def test_who_asks_meanwhile_gets_the_same_answer_and_the_last_to_go_ends_the_work() -> None:
    may_end, begun, ended = threading.Event(), list[int](), threading.Semaphore(0)

    def work(is_unwanted: Callable[[], bool]) -> int:
        begun.append(len(begun))
        try:
            while not may_end.wait(0.001):
                if is_unwanted():
                    return -1
            return begun[-1]
        finally:
            ended.release()

    proof = OneAtATime(work, "test")
    first, second = (asyncio.create_task(proof.answer()) for _ in range(2))
    await asyncio.sleep(0)
    first.cancel()
    await asyncio.wait([first])
    third = asyncio.create_task(proof.answer())
    await asyncio.sleep(0)
    second.cancel()
    third.cancel()
    await asyncio.wait([second, third])
    fourth = asyncio.create_task(proof.answer())  # the work that nobody wants must end first
    assert await asyncio.to_thread(ended.acquire)
    may_end.set()
    assert await fourth == 1
    assert begun == [0, 1]
    proof.close()
