"""Reads the change feed, and switches to another node when one fails.

Each event is delivered exactly once, because its (position, offset) is the same on every node.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import time
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from typing import Any

import grpc
from kibubu.feed.v1 import feed_pb2, feed_pb2_grpc

from kibubu_client.attempts import MAYBE_HAPPENED, PAUSE_S_MAX, PAUSE_S_MIN, trailers_of
from kibubu_client.errors import AheadOfLogError, InvalidRequestError
from kibubu_client.leader import RELOAD_EVERY_S

NEXT_POSITION_KEY = "kibubu-next-position"
SILENCE_S_MAX = 8.0  # a node sends a page every two seconds; after this long without one, the next node is tried
END_OF_LOG = 1 << 62  # never reached, so the node only reports its own position
MOVE_CHECK_S, PROBE_S_MAX = 10.0, 0.5  # how often a reader looks for a better node, and how long it waits for each
MOVE_PAUSE_S = 60.0  # after a move, because a node can answer the probe and still fail to serve pages
LAG_NS_MAX = 10**9  # Under load, every follower is a little behind.
_REFUSED = frozenset(
    {grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.UNAUTHENTICATED}
)
_log = logging.getLogger("kibubu.client")


class Feed:
    """An asynchronous iterator over the pages of the change feed, in order.

    It waits for new pages indefinitely unless `only_stored` is set. `position` and `offset` give the start of the next
    page. Iteration raises InvalidRequestError if the nodes reject the request, and AheadOfLogError if a restore has
    removed events that were already read.
    """

    def __init__(
        self,
        channels: Sequence[grpc.aio.Channel],
        position: int = 1,
        offset: int = 0,
        *,
        payments: bool = True,
        transfers: bool = True,
        notices: bool = False,
        only_stored: bool = False,
        first_node: int = 0,
        brief: bool = False,
        shard: feed_pb2.Shard | None = None,
        in_columns: bool = False,
        spares_leader: bool = False,
        screening: bool = False,
        all_brief: bool = False,
    ) -> None:
        """Start at `position` and `offset`, and try the nodes in order from `first_node`, backwards if it is negative.

        With `spares_leader`, move to the first follower in that order that is up to date. Otherwise a rolling
        restart could leave all readers on one node.
        """
        self._channels, step = channels, -1 if first_node < 0 else 1
        self._order = [(first_node + step * turn) % len(channels) for turn in range(len(channels))]
        self._turn = 0  # the current node's index in `_order`
        self.position, self.offset = max(position, 1), offset
        self._wanted = feed_pb2.FollowRequest(
            payments=payments, transfers=transfers, notices=notices, only_stored=only_stored, brief=brief, shard=shard,
            in_columns=in_columns, screening=screening, all_brief=all_brief,
        )  # fmt: skip
        self._reload_at_s = 0.0
        self._move_check_s = 0.0 if spares_leader else math.inf
        self._is_interrupted = False

    async def __aiter__(self) -> AsyncIterator[feed_pb2.FollowResponse]:
        pause_s = PAUSE_S_MIN
        while True:
            first, stub = self._channels[0], self._stub(self._turn)
            try:
                async with contextlib.aclosing(self._follow(stub)) as responses:
                    async for response in responses:
                        pause_s = PAUSE_S_MIN
                        self._log_resumption()
                        yield response
                        if self._was_replaced(first) or await self._try_move(response):
                            break
                    else:
                        return  # a finite feed has reached its end
            except grpc.aio.AioRpcError as error:
                if self._channels[0] is not first:
                    continue  # this certificate was replaced meanwhile
                if error.code() is grpc.StatusCode.OUT_OF_RANGE:
                    next_position = int(trailers_of(error).get(NEXT_POSITION_KEY, 0))
                    raise AheadOfLogError(str(error.details()), next_position) from error
                if error.code() in _REFUSED:
                    raise InvalidRequestError(f"{error.code().name.lower()}: {error.details()}") from error
                if error.code() not in MAYBE_HAPPENED | {grpc.StatusCode.RESOURCE_EXHAUSTED}:
                    raise
                self._leave_failed_node(error.code().name.lower())
            except TimeoutError:
                self._leave_failed_node("the node stopped sending")
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_S_MAX)

    def _leave_failed_node(self, reason: str) -> None:
        """Choose the next node. Log an outage once, however many nodes are tried."""
        self._turn = (self._turn + 1) % len(self._order)
        if not self._is_interrupted:
            self._is_interrupted = True
            _log.info("the change feed is interrupted (%s); trying the other nodes", reason)

    def _log_resumption(self) -> None:
        if self._is_interrupted:
            self._is_interrupted = False
            _log.info("the feed has resumed")

    def _stub(self, turn: int) -> Any:
        """Look up the channel each time, because the certificate may have been replaced."""
        return feed_pb2_grpc.FeedServiceStub(self._channels[self._order[turn]])

    async def _try_move(self, page: feed_pb2.FollowResponse) -> bool:
        """Choose a better node than the one that sent this page, and return whether there is one."""
        if time.monotonic() < self._move_check_s:
            return False
        self._move_check_s = time.monotonic() + MOVE_CHECK_S
        for turn in range(len(self._order) if page.is_leader else self._turn):
            if turn != self._turn and await self._is_current_follower(turn, page):
                self._turn, self._move_check_s = turn, time.monotonic() + MOVE_PAUSE_S
                return True
        return False

    async def _is_current_follower(self, turn: int, page: feed_pb2.FollowResponse) -> bool:
        """Return whether the node responds, is a follower, and is about as up to date as the sender of this page."""
        call = self._stub(turn).Follow(feed_pb2.FollowRequest(from_position=END_OF_LOG), timeout=PROBE_S_MAX)
        try:
            other = await call.read()
        except grpc.aio.AioRpcError:
            return False
        finally:
            call.cancel()
        if not isinstance(other, feed_pb2.FollowResponse) or other.is_leader:
            return False
        if self._wanted.only_stored:  # A node that is behind would end the feed early.
            return other.applied_position >= page.applied_position
        return other.applied_timestamp_ns >= page.applied_timestamp_ns - LAG_NS_MAX

    def _was_replaced(self, first: grpc.aio.Channel) -> bool:
        """Return whether the channels now use a new certificate. The check reads files, so it is rate-limited."""
        if time.monotonic() < self._reload_at_s:
            return False
        self._reload_at_s = time.monotonic() + RELOAD_EVERY_S
        return self._channels[0] is not first

    async def _follow(self, stub: Any) -> AsyncGenerator[feed_pb2.FollowResponse]:
        request = feed_pb2.FollowRequest(from_position=self.position, from_offset=self.offset)
        request.MergeFrom(self._wanted)
        call = stub.Follow(request)
        try:
            while True:
                async with asyncio.timeout(SILENCE_S_MAX):
                    response = await call.read()
                if not isinstance(response, feed_pb2.FollowResponse):
                    return
                self.position, self.offset = response.next_position, response.next_offset
                yield response
        finally:
            call.cancel()
