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
    outage = ["the feed is interrupted (unavailable): trying the nodes in turn", "the feed has resumed"]
    assert (positions, caplog.messages) == ([2, 3], outage * 2)
