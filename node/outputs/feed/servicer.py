"""Implements FeedService, which streams events from any log position: first stored events, then new ones.

Each subscriber is served at its own pace, because a page is read only after the previous one was accepted.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from kibubu.feed.v1 import feed_pb2, feed_pb2_grpc

from node.consensus.contract import Consensus
from node.outputs.feed.events import FeedReader, Page
from node.outputs.feed.shards import shard_of
from node.service import sources
from node.service.limits import (
    FEED_BUSY_EVENTS,
    FEED_FOLLOWERS_MAX,
    FEED_GATHER_BRIEF_S,
    FEED_GATHER_PLAIN_S,
    FEED_GATHER_S,
    FEED_HEARTBEAT_S,
    FEED_LEADERLESS_S,
    FEED_THREADS,
)
from node.service.rpc.auth import role_of
from node.service.rpc.errors import AheadOfLogError, NotAppliedError
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import AppliedSignal, ReadBarrier
from node.storage.books.ledger_store import LedgerStore

NO_POSITION = 1 << 47  # No log gets this far. A request from here on asks only for the log's current position.
_TIMER_SLACK_S = 0.002  # A timer can end a millisecond early.


def _hide_vouchers(response: feed_pb2.FollowResponse) -> None:
    """Remove the codes of airtime vouchers. Anybody can redeem one, whereas a biller's token fits only one meter."""
    for event in response.events:
        if event.HasField("token") and not event.token.institution_name:
            event.token.ClearField("tokens")


def gather_s(request: feed_pb2.FollowRequest, event_count: int) -> float:
    """Return how long new entries gather for a subscriber that has caught up by reading this many events."""
    if event_count < FEED_BUSY_EVENTS or not (request.all_brief or request.in_columns):
        return FEED_GATHER_S
    return FEED_GATHER_BRIEF_S if request.all_brief else FEED_GATHER_PLAIN_S


class FeedServicer(feed_pb2_grpc.FeedServiceServicer):
    def __init__(
        self, store: LedgerStore, reader: FeedReader, signal: AppliedSignal, consensus: Consensus, guard: Guard
    ) -> None:
        self._store = store
        self._reader = reader
        self._signal = signal
        self._consensus = consensus
        self._guard = guard
        self._barrier = ReadBarrier(consensus, lambda: "")
        self._followers: Counter[str] = Counter()  # by role, so that one role cannot use up another's slots
        self._is_closed = False
        # Dedicated threads keep customers' SMS messages from queueing behind other work.
        self._threads = ThreadPoolExecutor(FEED_THREADS, "kibubu-feed")

    @property
    def followers(self) -> int:
        """The number of subscribers of the role that has the most."""
        return max(self._followers.values(), default=0)

    def close(self) -> None:
        """End every stream, so that the subscribers reconnect to another node."""
        self._is_closed = True
        self._signal.wake()

    def wait_for_reads(self) -> None:
        """Wait for the threads of cancelled streams. Call this before the store is closed."""
        self._threads.shutdown(cancel_futures=True)

    async def Follow(self, request: feed_pb2.FollowRequest, context: Any) -> AsyncIterator[feed_pb2.FollowResponse]:
        async with self._guard.call("Follow", context):
            role = role_of(context.auth_context())
            if self._followers[role] >= FEED_FOLLOWERS_MAX:
                raise self._guard.queue_full(
                    "feed",
                    f"this node already has {FEED_FOLLOWERS_MAX} feed subscribers with the role {role!r}; "
                    "subscribe at another node",
                )
            self._followers[role] += 1
            try:
                async for response in self._pages(request):
                    if request.notices and role == "auditor":
                        _hide_vouchers(response)
                    yield response
            finally:
                self._followers[role] -= 1

    async def _pages(self, request: feed_pb2.FollowRequest) -> AsyncIterator[feed_pb2.FollowResponse]:
        position, offset = max(request.from_position, 1), request.from_offset
        shard = shard_of(request.shard)
        await self._check_place(position, offset)
        both = not (request.payments or request.transfers or request.screening)
        payments, transfers = request.payments or both, request.transfers or both
        end, event_count = self._store.applied_position, 0
        sent_at, led_at = -math.inf, sources.monotonic()  # so that a new subscriber gets a first page at once
        while not self._is_closed:
            began_at = sources.monotonic()
            last = end if request.only_stored else self._store.applied_position
            if has_entries := position <= last:
                read = partial(
                    self._reader.read, position, offset, last, payments=payments, transfers=transfers,
                    notices=request.notices, brief=request.brief, in_columns=request.in_columns, shard=shard,
                    screening=request.screening, all_brief=request.all_brief,
                )  # fmt: skip
                page = await asyncio.get_running_loop().run_in_executor(self._threads, read)
                position, offset, event_count = page.position, page.offset, event_count + page.event_count
            elif request.only_stored:
                return
            else:
                led_at = self._check_leader(led_at)
                if (left_s := sent_at + FEED_HEARTBEAT_S - sources.monotonic()) > 0:
                    await self._signal.wait(position, min(left_s + _TIMER_SLACK_S, FEED_HEARTBEAT_S / 2))
                page = Page(position, offset)
            if page.has_content or sources.monotonic() >= sent_at + FEED_HEARTBEAT_S:
                sent_at = sources.monotonic()
                yield self._response(page, has_screening=request.screening)
            if has_entries and position > last and not request.only_stored:
                await asyncio.sleep(began_at + gather_s(request, event_count) - sources.monotonic())
                event_count = 0
        raise NotAppliedError("this node is shutting down; subscribe at another node")

    async def _check_place(self, position: int, offset: int) -> None:
        """Raise AheadOfLogError if the subscriber's position was lost when a backup was restored.

        Otherwise the subscriber would wait for that position and silently miss the events before it.
        """
        restored = self._store.restore_that_lost(position)
        if restored is not None and (position, offset) != (restored.behind + 1, 0):
            raise AheadOfLogError(
                f"from_position: the ledger was restored on {restored.time} from a backup that ends at "
                f"position {restored.behind}. The events that you read after that position are no longer "
                f"in the ledger; resume from {restored.behind + 1}",
                restored.behind + 1,
            )
        if self._store.applied_position + 1 < position < NO_POSITION:
            last = await self._barrier()  # Only the leader can tell whether this node is merely lagging.
            if last + 1 < position:
                raise AheadOfLogError(
                    f"from_position: the log ends at position {last}, but {position} was requested; a "
                    "backup may have been restored"
                )

    def _check_leader(self, led_at: float) -> float:
        """Return when this node last had a leader. Raise NotAppliedError if that was too long ago.

        A partitioned node would never send another event, so its subscribers should move to another node.
        """
        now = sources.monotonic()
        if self._consensus.status().leader_id:
            return now
        if now - led_at >= FEED_LEADERLESS_S:
            raise NotAppliedError("this node has no leader; subscribe at another node")
        return led_at

    def _response(self, page: Page, *, has_screening: bool) -> feed_pb2.FollowResponse:
        response, store = page.content, self._store
        response.next_position, response.next_offset = page.position, page.offset
        response.applied_position, response.applied_timestamp_ns = store.applied_position, store.last_timestamp_ns
        response.is_leader = self._consensus.status().role == "leader"
        if has_screening:
            response.screening.SetInParent()
        return response
