"""Concurrent asks become few calls: in order, bounded, and each caller gets its own answer."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from kibubu_client import UnknownOutcomeError, business, payments
from kibubu_client.batching import Batcher


class Sender:
    def __init__(self) -> None:
        self.batches: list[list[int]] = []
        self.gate = asyncio.Event()
        self.gate.set()
        self.error: Exception | None = None

    async def __call__(self, asks: list[int]) -> list[str]:
        self.batches.append(asks)
        await self.gate.wait()
        if self.error is not None:
            raise self.error
        return [f"answer {ask}" for ask in asks]


def batcher(sender: Sender, *, weight_max: int = 10, in_flight_max: int = 1) -> Batcher[int, str]:
    return Batcher[int, str](sender, weight_max=weight_max, in_flight_max=in_flight_max)


async def turns(count: int = 5) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


async def test_a_batch_is_sent_in_the_iteration_that_flushes_it() -> None:
    sender = Sender()
    answer = batcher(sender).submit(1)
    await turns(1)
    assert sender.batches == [[1]]
    assert await answer == "answer 1"


async def test_what_comes_together_shares_a_call() -> None:
    sender = Sender()
    joined = batcher(sender)
    answers = await asyncio.gather(*(joined.submit(number) for number in range(7)))
    assert answers == [f"answer {number}" for number in range(7)]
    assert sender.batches == [list(range(7))]


async def test_the_first_goes_at_once_and_the_others_gather_behind_it() -> None:
    sender = Sender()
    joined = batcher(sender)
    sender.gate.clear()
    tasks = [asyncio.ensure_future(joined.submit(0))]
    await turns()
    tasks += [asyncio.ensure_future(joined.submit(number)) for number in range(1, 5)]
    await turns()
    assert sender.batches == [[0]]
    sender.gate.set()
    assert await asyncio.gather(*tasks) == [f"answer {number}" for number in range(5)]
    assert sender.batches == [[0], [1, 2, 3, 4]]


async def test_a_call_holds_no_more_than_its_maximum_and_no_more_are_open_than_allowed() -> None:
    sender = Sender()
    joined = batcher(sender, weight_max=10, in_flight_max=2)
    sender.gate.clear()
    tasks = [asyncio.ensure_future(joined.submit(number)) for number in range(25)]
    await turns()
    assert [len(batch) for batch in sender.batches] == [10, 10]
    sender.gate.set()
    await asyncio.gather(*tasks)
    assert [len(batch) for batch in sender.batches] == [10, 10, 5]


async def test_weights_count_and_one_that_is_too_heavy_goes_alone() -> None:
    sender = Sender()
    joined = batcher(sender)
    await asyncio.gather(*(joined.submit(ask, weight=ask) for ask in (6, 4, 1, 12, 10)))
    assert sender.batches == [[6, 4], [1], [12], [10]]


async def test_nobody_follows_what_ends_a_batch() -> None:
    sender = Sender()
    joined = batcher(sender)
    await asyncio.gather(joined.submit(1), joined.submit(2, ends_batch=True), joined.submit(3))
    assert sender.batches == [[1, 2], [3]]


async def test_an_error_reaches_everybody_of_its_call_and_nobody_else() -> None:
    sender = Sender()
    joined = batcher(sender)
    sender.error = OSError("gone")
    ends = await asyncio.gather(joined.submit(1), joined.submit(2), return_exceptions=True)
    assert ends == [sender.error, sender.error]
    sender.error = None
    assert await joined.submit(3) == "answer 3"


async def test_who_goes_away_before_the_call_is_not_sent() -> None:
    sender = Sender()
    joined = batcher(sender)
    sender.gate.clear()
    first, gone, third = (asyncio.ensure_future(joined.submit(number)) for number in range(3))
    await turns()
    late = asyncio.ensure_future(joined.submit(7))
    other = asyncio.ensure_future(joined.submit(8))
    await turns()
    late.cancel()
    gone.cancel()  # its call is under way: the answer is for nobody, and that is fine
    sender.gate.set()
    assert await asyncio.gather(first, third, other) == ["answer 0", "answer 2", "answer 8"]
    assert sender.batches == [[0, 1, 2], [8]]


async def test_close_waits_for_what_is_under_way_and_cancels_the_rest() -> None:
    sender = Sender()
    joined = batcher(sender)
    sender.gate.clear()
    first = asyncio.ensure_future(joined.submit(1))
    await turns()
    second = asyncio.ensure_future(joined.submit(2))
    await turns()
    closing = asyncio.ensure_future(joined.close())
    await turns()
    assert not closing.done()
    sender.gate.set()
    await closing
    assert await first == "answer 1"
    with pytest.raises(asyncio.CancelledError):
        await second
    assert sender.batches == [[1]]


async def test_a_paced_batcher_sends_the_first_at_once_and_gathers_what_follows(monkeypatch) -> None:
    batches, timers = [], []

    async def send(asks):
        batches.append(asks)
        return asks

    batcher = Batcher(send, weight_max=10, in_flight_max=4)
    batcher.interval_s = 3_600
    monkeypatch.setattr(asyncio.get_running_loop(), "call_later", lambda _, flush: timers.append(flush))
    assert await batcher.submit(1) == 1
    later = [batcher.submit(2)]
    await asyncio.sleep(0)
    later.append(batcher.submit(3))
    await asyncio.sleep(0)
    assert batches == [[1]]
    timers.pop()()
    assert (await asyncio.gather(*later), batches) == ([2, 3], [[1], [2, 3]])


async def test_enough_requests_end_the_wait_of_a_paced_batcher():
    send = AsyncMock(side_effect=lambda asks: asks)
    batcher = Batcher(send, weight_max=10, in_flight_max=4)
    batcher.interval_s, batcher.gathered_max = 3_600, 3
    await batcher.submit(0)
    for calls, first in enumerate((1, 5), 1):
        waiting = [batcher.submit(first), batcher.submit(first + 1)]
        for _ in range(5):
            await asyncio.sleep(0)
        assert send.call_count == calls
        await asyncio.wait_for(asyncio.gather(*waiting, batcher.submit(first + 2), batcher.submit(first + 3)), 10)
    assert [call.args[0] for call in send.call_args_list] == [[0], [1, 2, 3, 4], [5, 6, 7, 8]]


async def test_a_paced_batcher_sends_the_next_batch_before_the_callers_of_the_last_resume():
    events = []

    async def send(asks):
        events.append(asks)
        return asks

    batcher = Batcher(send, weight_max=1, in_flight_max=1)
    batcher.interval_s = 3_600
    first, second = batcher.submit(1), batcher.submit(2)
    events.append(await first)
    await second
    assert events == [[1], [2], 1]


@pytest.mark.parametrize(("took_s", "interval_s"), [(0.002, 0.002), (5, business.SUBMISSION_INTERVAL_MAX_S)])
async def test_submissions_are_paced_by_the_last_round_trip(monkeypatch, took_s, interval_s) -> None:
    monkeypatch.setattr(business, "time", Mock(monotonic=Mock(side_effect=[0, took_s])))
    client = Mock(_send_unpaced=AsyncMock(return_value=[]))
    await business.BusinessCalls._send_submissions(client, [], 10)
    client._submissions.pace.assert_called_once_with(interval_s)


@pytest.mark.parametrize(
    ("bounds_s", "took_s", "interval_s"),
    [
        ((0.05, 0.1), 0.01, 0.05),
        ((0.05, 0.1), 0.025, 0.075),
        ((0.05, 0.1), 5, 0.1),
        ((0.05, 0), 5, 0.05),
        ((0, 0), 5, 0),
    ],
)
async def test_slow_responses_space_out_payments_within_the_bounds(monkeypatch, bounds_s, took_s, interval_s) -> None:
    monkeypatch.setattr(payments, "time", Mock(monotonic=Mock(side_effect=[0, took_s])))
    client = Mock(_payment=AsyncMock(return_value=Mock(items=[])))
    payments.PaymentCalls.pace_payments(client, bounds_s[0], interval_s_max=bounds_s[1])
    await payments.PaymentCalls._send_payments(client, [], 10)
    client._payments.pace.assert_called_with(pytest.approx(interval_s))


@pytest.mark.parametrize("answers", [["a"], ["a", "b", "c"]])
async def test_wrong_number_of_responses_fails_every_caller(answers) -> None:
    joined = batcher(AsyncMock(return_value=answers))
    futures = [joined.submit(ask) for ask in (1, 2)]
    await turns()
    assert [type(one.exception()) for one in futures] == [UnknownOutcomeError] * 2
