"""Reading the change feed ahead of the console's transactions."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

from kibubu.feed.v1.feed_pb2 import FollowResponse

from console import feed_reading


async def test_full_pages_are_taken_together_up_to_a_count_and_a_time(monkeypatch):
    async def feed():
        for offset in (1, 0, 2, 3, 4, 5):
            await asyncio.sleep(0.001)
            yield FollowResponse(next_offset=offset)
        await asyncio.Event().wait()

    async with feed_reading.reading_ahead(feed(), 3) as ahead:
        for wait_s, offsets in ((60, [1, 0]), (60, [2, 3, 4]), (0, [5])):
            monkeypatch.setattr(feed_reading, "_NEXT_PAGES_S_MAX", wait_s)
            assert [page.next_offset for page in await ahead.take()] == offsets


async def test_look_ups_leave_the_first_follower_to_the_sms_outbox():
    nodes = {name: SimpleNamespace(Name=AsyncMock(return_value=name)) for name in "abc"}
    for leader, asked in ("ac", "bc", "cb"):
        caller = feed_reading.FollowerCaller(SimpleNamespace(renewed=lambda: nodes, leader=leader), 1)
        assert await caller.call(lambda node: node, "Name", None) == asked
