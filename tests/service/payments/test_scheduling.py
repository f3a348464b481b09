"""Payments gather while a round is under way, unless they are many or have waited long."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest

from node.service.payments import scheduling
from node.service.payments.scheduling import BATCHES_IN_FLIGHT_MAX, CROWD_PAYMENTS_MIN, WORTH_A_BATCH, Pacer


class Queue:
    def __init__(self) -> None:
        self.waiting, self.rounds, self.need_a_round, self.gave_up = 0, [], True, Mock()
        self.pace = Pacer(lambda: self.waiting, self._begin, self.gave_up)

    def _begin(self) -> int:
        if self.need_a_round:
            self.rounds.append(self.waiting)
        self.waiting = 0
        return self.rounds[-1] if self.need_a_round else 0

    async def arrive(self, count: int) -> None:
        self.waiting += count
        self.pace.wake()
        await asyncio.sleep(0)

    async def end(self) -> None:
        self.pace.ended()
        await asyncio.sleep(0)


@pytest.fixture
async def queue(monkeypatch: pytest.MonkeyPatch) -> Queue:
    monkeypatch.setattr(scheduling, "WORTH_A_BATCH", WORTH_A_BATCH)
    monkeypatch.setattr(scheduling, "GATHERING_S_MAX", 3_600)
    return Queue()


async def test_who_is_alone_waits_for_nobody_and_those_behind_share_a_round(queue: Queue) -> None:
    for _ in range(5):
        await queue.arrive(1)
    assert queue.rounds == [1]
    await queue.end()
    assert queue.rounds == [1, 4]


async def test_many_do_not_wait_for_the_round_before(queue: Queue) -> None:
    for count in (1, WORTH_A_BATCH - 1, 1, 2 * WORTH_A_BATCH, 100 * WORTH_A_BATCH):
        await queue.arrive(count)
    assert queue.rounds == [1, WORTH_A_BATCH, 2 * WORTH_A_BATCH]
    await queue.end()
    assert queue.rounds[BATCHES_IN_FLIGHT_MAX:] == [100 * WORTH_A_BATCH]


async def test_a_round_that_is_late_holds_nobody_up(queue: Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scheduling, "GATHERING_S_MAX", 0.001)
    for _ in range(BATCHES_IN_FLIGHT_MAX + 1):
        await queue.arrive(1)
        while queue.waiting and len(queue.rounds) < BATCHES_IN_FLIGHT_MAX:
            await asyncio.sleep(0.001)
    await asyncio.sleep(0.01)
    assert (queue.rounds, queue.waiting) == ([1] * BATCHES_IN_FLIGHT_MAX, 1)


async def test_what_is_answered_without_a_round_leaves_none_under_way(queue: Queue) -> None:
    queue.need_a_round = False
    await queue.arrive(1)
    queue.need_a_round = True
    await queue.arrive(1)
    assert queue.rounds == [1]


async def test_who_comes_while_a_round_is_made_waits_for_it(queue: Queue) -> None:
    def begin() -> int:
        queue.rounds.append(queue.waiting)
        queue.waiting = 1
        queue.pace.wake()
        return 5

    queue.pace = Pacer(lambda: queue.waiting, begin, queue.gave_up)
    await queue.arrive(5)
    await queue.arrive(0)
    assert queue.rounds == [5]


@pytest.fixture
async def pass_time(monkeypatch):
    """Stop the event loop's clock, and return a function that advances it and runs what is then due."""
    now_s = [1_000.0]
    monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: now_s[0])

    async def advance(seconds):
        now_s[0] += seconds
        for _ in range(3):
            await asyncio.sleep(0)

    return advance


async def run_round(queue, pass_time, size, seconds, *, arriving):
    await queue.arrive(size)
    await queue.arrive(arriving)
    await pass_time(seconds)
    await queue.end()


async def test_payments_behind_a_large_round_wait_for_half_of_its_callers(queue, pass_time):
    await run_round(queue, pass_time, 100, 1, arriving=70)
    await queue.arrive(49)
    assert (queue.rounds, queue.pace.expected) == ([100], 1)
    await queue.arrive(1)
    assert (queue.rounds, queue.pace.expected) == ([100, 120], 0)


@pytest.mark.parametrize(("round_s", "wait_s"), [(1, 2), (3_000, 3_600)])
@pytest.mark.parametrize("is_later", [False, True])
async def test_callers_who_do_not_return_are_awaited_for_a_limited_time(queue, pass_time, round_s, wait_s, is_later):
    await run_round(queue, pass_time, 100, round_s, arriving=int(not is_later))
    await pass_time(wait_s - 0.5)
    await queue.arrive(int(is_later))
    assert (queue.rounds, queue.gave_up.call_count) == ([100], 0)
    await pass_time(1)
    assert (queue.rounds, queue.pace.expected, queue.gave_up.call_count) == ([100, 1], 0, 1)


@pytest.mark.parametrize(("size", "arriving"), [(CROWD_PAYMENTS_MIN - 1, 1), (100 * WORTH_A_BATCH, WORTH_A_BATCH - 1)])
async def test_nobody_is_awaited_after_a_small_round_or_for_a_full_one(queue, pass_time, size, arriving):
    await run_round(queue, pass_time, size, 1, arriving=arriving)
    await queue.arrive(1)
    assert len(queue.rounds) == 2


async def test_the_wait_is_given_up_when_the_expected_payments_are_only_retries(queue, pass_time):
    await run_round(queue, pass_time, 40, 1, arriving=0)
    assert (queue.pace.expected, queue.gave_up.call_count) == (20, 0)
    queue.need_a_round = False
    await queue.arrive(20)
    assert (queue.rounds, queue.pace.expected, queue.gave_up.call_count) == ([40], 0, 1)


async def test_overlapping_rounds_count_together_once_all_have_ended(queue, pass_time):
    for _ in range(2):
        await queue.arrive(CROWD_PAYMENTS_MIN // 2)
        await pass_time(3_601)
    await queue.end()
    assert (len(queue.rounds), queue.pace.expected) == (2, 0)
    await queue.end()
    assert queue.pace.expected == CROWD_PAYMENTS_MIN // 2


async def test_a_payment_after_a_pause_starts_at_once(queue, pass_time):
    await run_round(queue, pass_time, 100, 1, arriving=0)
    await pass_time(3)
    await run_round(queue, pass_time, 1, 1, arriving=1)
    assert queue.rounds == [100, 1, 1]
