"""What a reader of the change feed logs while the nodes cannot serve it."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest
from kibubu.feed.v1 import feed_pb2, feed_pb2_grpc

from kibubu_client import Feed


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
    """Serves one position a page up to position 5, and marks each page with its own number."""

    def __init__(self, number, is_leader, serves):
        self._number, self._is_leader, self._serves = number, is_leader, serves

    async def Follow(self, request, context):  # noqa: N802
        if not self._serves:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "no leader")
        for position in range(request.from_position + 1, 6):
            yield feed_pb2.FollowResponse(
                next_position=position, applied_position=self._number, is_leader=self._is_leader
            )


@pytest.mark.parametrize(
    ("spares_leader", "follower_serves", "nodes"),
    [(True, True, [0, 1, 1, 1]), (True, False, [0, 0, 0, 0]), (False, True, [0, 0, 0, 0])],
)
async def test_a_reader_leaves_the_leader_only_if_asked_and_if_a_follower_serves(spares_leader, follower_serves, nodes):
    pages = await pages_from([Node(0, True, True), Node(1, False, follower_serves)], spares_leader=spares_leader)
    assert [(page.next_position, page.applied_position) for page in pages] == list(enumerate(nodes, 2))


async def test_a_reader_that_starts_at_the_last_node_tries_the_others_in_reverse():
    pages = await pages_from(
        [Node(number, number == 2, True) for number in range(3)], spares_leader=True, first_node=-1
    )
    assert [page.applied_position for page in pages] == [2, 1, 1, 1]


async def pages_from(nodes, **options):
    servers, channels = [grpc.aio.server() for _ in nodes], []
    for node, server in zip(nodes, servers, strict=True):
        feed_pb2_grpc.add_FeedServiceServicer_to_server(node, server)
        port = server.add_insecure_port("127.0.0.1:0")
        channels.append(grpc.aio.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]))
        await server.start()
    pages = [page async for page in Feed(channels, only_stored=True, **options)]
    for channel, server in zip(channels, servers, strict=True):
        await channel.close()
        await server.stop(None)
    return pages
