"""This module holds what the search index and the compliance worker both need to follow the change feed."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

import grpc
from kibubu.feed.v1 import feed_pb2

from console.limits import LEDGER_DEADLINE_S
from kibubu_client.feed import Feed
from kibubu_client.leader import LeaderCaller

_MARKS_MAX = 60
_NEXT_PAGES_S_MAX = 0.25
_NEARLY_ENTRIES = 8  # A busy node applies a few more entries while it builds a page.


class ReadAhead:
    """The pages that have arrived but are not yet processed."""

    def __init__(self, pages_max: int) -> None:
        self._queue: asyncio.Queue[feed_pb2.FollowResponse | Exception] = asyncio.Queue(pages_max)

    async def take(self) -> list[feed_pb2.FollowResponse]:
        """Wait for a page, and return all that have arrived. Raises the error that ended the feed.

        Another page normally follows a full one at once. Waiting for it lets both share a transaction.
        """
        read = [await self._queue.get()]
        with suppress(TimeoutError):
            async with asyncio.timeout(_NEXT_PAGES_S_MAX):
                while len(read) < self._queue.maxsize and not isinstance(last := read[-1], Exception):
                    if self._queue.empty() and not last.next_offset:
                        break
                    read.append(await self._queue.get())
        if isinstance(read[-1], Exception):
            raise read[-1]
        return [page for page in read if not isinstance(page, Exception)]

    async def rest(self, taken: list[feed_pb2.FollowResponse], until_s: float) -> None:
        """Let more pages gather until this monotonic time, unless `taken` shows that the reader is behind."""
        has_caught_up = (
            not taken[-1].next_offset and taken[-1].next_position + _NEARLY_ENTRIES > taken[-1].applied_position
        )
        if has_caught_up and len(taken) < self._queue.maxsize:
            await asyncio.sleep(until_s - time.monotonic())

    async def fill(self, feed: Feed) -> None:
        pages = aiter(feed)
        try:
            while True:
                await self._queue.put(await anext(pages))
        except Exception as error:
            await self._queue.put(error)
        finally:
            await pages.aclose()  # type: ignore[attr-defined]


@asynccontextmanager
async def reading_ahead(feed: Feed, pages_max: int) -> AsyncIterator[ReadAhead]:
    ahead = ReadAhead(pages_max)
    reader = asyncio.create_task(ahead.fill(feed))
    try:
        yield ahead
    finally:
        reader.cancel()
        await asyncio.gather(reader, return_exceptions=True)


class FollowerCaller:
    """Calls methods that any node may answer. It uses the leader only if the chosen follower fails.

    It tries the nodes from the last to the first, because the SMS outbox reads from the first follower.
    """

    def __init__(self, leader: LeaderCaller, deadline_s: float) -> None:
        self._leader, self._deadline_s = leader, deadline_s
        self._turn = 0  # which follower to ask

    def feed(self, start: tuple[int, int], turn: int, *, transfers: bool) -> Feed:
        """Open the feed in its briefest form. Each `turn` starts at another node."""
        return Feed(
            self._leader.channels, *start, transfers=transfers, notices=True, brief=True, all_brief=True,
            spares_leader=True, first_node=-1 - turn,
        )  # fmt: skip

    async def call(self, stub: type[Any], method: str, request: Any) -> Any:
        channels = self._leader.renewed()
        if followers := [address for address in channels if address != self._leader.leader]:
            try:
                call = getattr(stub(channels[followers[(-1 - self._turn) % len(followers)]]), method)
                return await call(request, timeout=self._deadline_s)
            except grpc.RpcError:
                self._turn += 1
        return await self._leader.call(stub, method, request, LEDGER_DEADLINE_S)


class LeaderMarks:
    """Recent log positions of the leader, which show how far a reader of the feed is behind.

    The feed's node may itself be behind, so the end of its feed proves nothing without the leader's position.
    """

    def __init__(self) -> None:
        self._marks: deque[tuple[int, int]] = deque(maxlen=_MARKS_MAX)

    def add(self, position: int, asked_ns: int) -> None:
        self._marks.append((position, asked_ns))

    def complete_until_ns(self, page: feed_pb2.FollowResponse) -> int:
        """Return the time up to which a reader has every event once it has this page, or 0 if that is unknown."""
        times_ns = [time_ns for position, time_ns in self._marks if position < page.next_position]
        if page.next_position > page.applied_position:
            times_ns.append(page.applied_timestamp_ns - 1)
        events_ns = [event.timestamp_ns for event in page.events[-1:]]
        events_ns += page.brief_payments.timestamp_ns[-1:] + page.brief_transfers.timestamp_ns[-1:]
        return max([0, *times_ns, *(time_ns - 1 for time_ns in events_ns)])
