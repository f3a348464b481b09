"""The requests of one connection share a timer, and each still ends at its own deadline."""

import asyncio
from collections.abc import AsyncIterator
from unittest.mock import Mock, patch

import pytest

from kibubu_shared.process.http_connections import TIMED_OUT, Answer, Connection

RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"


class Timed:
    """A connection whose timers expire only when the test says so."""

    def __init__(self) -> None:
        self.connection, self.timers = Connection(), dict[float, tuple]()
        self.connection.connection_made(Mock(is_closing=lambda: False, get_write_buffer_size=lambda: 0))

    def call_at(self, time_s: float, *call: object) -> Mock:
        self.timers[time_s] = call
        return Mock(cancel=lambda: self.timers.pop(time_s, None))

    def expire(self, time_s: float) -> None:
        callback, *arguments = self.timers.pop(time_s)
        callback(*arguments)

    async def request(self, deadline_s: float) -> asyncio.Task[Answer]:
        task = asyncio.create_task(self.connection.exchange(b"GET", deadline_s, 10))
        await asyncio.sleep(0)
        return task


@pytest.fixture
async def timed() -> AsyncIterator[Timed]:
    """A connection that has answered a request with the deadline 10."""
    made, loop = Timed(), asyncio.get_running_loop()
    own_loop = Mock(call_at=made.call_at, create_future=loop.create_future)
    own_asyncio = Mock(get_running_loop=lambda: own_loop, CancelledError=asyncio.CancelledError)
    with patch("kibubu_shared.process.http_connections.asyncio", own_asyncio):
        first = await made.request(10)
        made.connection.data_received(RESPONSE)
        assert await first == Answer(200)
        yield made


async def test_a_request_outlives_the_deadline_of_the_one_before(timed: Timed) -> None:
    second = await timed.request(20)
    timed.expire(10)
    await asyncio.sleep(0)
    assert not second.done()
    timed.expire(20)
    assert (await second).error == TIMED_OUT


@pytest.mark.parametrize("deadline_s", [5, 10])
async def test_an_earlier_deadline_is_kept(timed: Timed, deadline_s: float) -> None:
    second = await timed.request(deadline_s)
    timed.expire(deadline_s)
    assert ((await second).error, timed.timers) == (TIMED_OUT, {})


async def test_a_request_after_an_idle_time_gets_a_new_timer(timed: Timed) -> None:
    timed.expire(10)
    second = await timed.request(20)
    timed.expire(20)
    assert (await second).error == TIMED_OUT


async def test_a_closed_connection_leaves_no_timer(timed: Timed) -> None:
    timed.connection.connection_lost(None)
    assert not timed.timers
