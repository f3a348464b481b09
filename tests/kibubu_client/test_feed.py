"""Which node a reader of the change feed uses, and what it logs while none can serve it."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest
from kibubu.feed.v1 import feed_pb2, feed_pb2_grpc

from kibubu_client import Feed, feed


class OftenUnavailable(feed_pb2_grpc.FeedServiceServicer):
    """Refuses three calls, serves a page, refuses three more, and serves the last page."""

    calls = 0

    async def Follow(self, request: Any, context: Any) -> AsyncIterator[feed_pb2.FollowResponse]:  # noqa: N802
        self.calls += 1
        if self.calls % 4 == 0:
            yield feed_pb2.FollowResponse(next_position=request.from_position + 1)
        if self.calls < 8:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "no leader")


async def test_each_outage_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "kibubu.client")
    server = grpc.aio.server()
    feed_pb2_grpc.add_FeedServiceServicer_to_server(OftenUnavailable(), server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) as channel:
        positions = [page.next_position async for page in Feed([channel], only_stored=True)]
    await server.stop(None)
    outage = ["the change feed is interrupted (unavailable); trying the other nodes", "the feed has resumed"]
    assert (positions, caplog.messages) == ([2, 3], outage * 2)


class Node(feed_pb2_grpc.FeedServiceServicer):
    """Serves one position a page up to position 5, and puts its own number into each page's offset."""

    def __init__(self, number, state):
        self._number, self._state = number, state

    async def Follow(self, request, context):  # noqa: N802
        if (state := self._state) == "restarting":
            self._state = "follower"
        if state in ("down", "restarting"):
            await context.abort(grpc.StatusCode.UNAVAILABLE, "no leader")
        if state == "hanging":
            await asyncio.Event().wait()
        lag_ms = {"lagging": 2_000, "busy": 60}.get(state, 0)
        for position in range(min(request.from_position + 1, 5), 6):
            yield feed_pb2.FollowResponse(
                next_position=position, applied_position=4 - bool(lag_ms), is_leader=state == "leader",
                applied_timestamp_ns=(5_000 - lag_ms) * 10**6, next_offset=self._number,
            )  # fmt: skip


@pytest.mark.parametrize(
    ("states", "options", "nodes"),
    [
        ("leader follower follower", {}, [0, 1, 1, 1]),
        ("follower follower leader", {"first_node": -1}, [2, 1, 1, 1]),
        ("follower follower leader", {"first_node": 4}, [1, 1, 1, 1]),
        ("leader down lagging", {}, [0, 0, 0, 0]),
        ("leader busy", {}, [0, 1, 1, 1]),
        ("leader busy follower", {"only_stored": True}, [0, 2, 2, 2]),
        ("leader hanging", {}, [0, 0, 0, 0]),
        ("restarting follower leader", {}, [1, 0, 0, 0]),
        ("leader restarting follower", {}, [0, 2, 1, 1]),
        ("restarting leader follower", {"spares_leader": False}, [1, 1, 1, 1]),
    ],
)
async def test_a_reader_moves_to_its_first_follower_that_is_up_to_date(states, options, nodes, monkeypatch):
    monkeypatch.setattr(feed, "MOVE_CHECK_S", 0)
    monkeypatch.setattr(feed, "MOVE_PAUSE_S", 0)
    monkeypatch.setattr(feed, "PROBE_S_MAX", 0.01 if "hanging" in states else 30)
    pages = await pages_from([Node(*one) for one in enumerate(states.split())], **{"spares_leader": True} | options)
    assert [(page.next_position, page.next_offset) for page in pages] == list(enumerate(nodes, 2))


@pytest.mark.parametrize(
    ("check_s", "states", "nodes"),
    [(3_600, "leader restarting", [0, 0, 0, 0]), (0, "leader restarting follower", [0, 2, 2, 2])],
)
async def test_a_reader_pauses_after_a_check_and_after_a_move(check_s, states, nodes, monkeypatch):
    monkeypatch.setattr(feed, "MOVE_CHECK_S", check_s)
    monkeypatch.setattr(feed, "PROBE_S_MAX", 30)
    pages = await pages_from([Node(*one) for one in enumerate(states.split())], spares_leader=True)
    assert [page.next_offset for page in pages] == nodes


async def pages_from(nodes, **options):
    servers, channels = [grpc.aio.server() for _ in nodes], []
    for node, server in zip(nodes, servers, strict=True):
        feed_pb2_grpc.add_FeedServiceServicer_to_server(node, server)
        port = server.add_insecure_port("127.0.0.1:0")
        channels.append(grpc.aio.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]))
        await server.start()
    pages = [page async for page in Feed(channels, **options)]
    for channel, server in zip(channels, servers, strict=True):
        await channel.close()
        await server.stop(None)
    return pages
