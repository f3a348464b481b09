"""Defines `Client`, which combines all of the client's calls. Each group of calls has its own module."""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import cached_property
from typing import Any

from kibubu.feed.v1 import feed_pb2

from kibubu_client.books import LedgerCalls
from kibubu_client.business import BusinessCalls
from kibubu_client.callbacks import CallbackCalls
from kibubu_client.customers import CustomerCalls
from kibubu_client.destinations import DestinationCalls
from kibubu_client.feed import Feed
from kibubu_client.overdrafts import OverdraftCalls
from kibubu_client.payments import PaymentCalls
from kibubu_client.screen_reads import ScreenReads


class Client(LedgerCalls, PaymentCalls, CustomerCalls, DestinationCalls, OverdraftCalls, BusinessCalls, CallbackCalls):
    """An asynchronous client that follows the leader, retries with the same ID and batches concurrent calls.

    It needs a running event loop. Each method can raise NotAppliedError, UnknownOutcomeError or InvalidRequestError. A
    business refusal is a status in the response, not an exception.
    """

    @cached_property
    def screen_reads(self) -> ScreenReads:
        """Return the reads that prepare USSD screens, which followers serve."""
        return ScreenReads(self._leader)

    async def close(self) -> None:
        if "screen_reads" in vars(self):
            await self.screen_reads.close()
        await super().close()

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    # --- the change feed --------------------------------------------------------------------------------------------

    def pages(self, position: int = 1, offset: int = 0, **wanted: Any) -> Feed:
        """Return the change feed as pages, each with its own position and the node's. `wanted` is passed to `Feed`."""
        return Feed(self._leader.channels, position, offset, **wanted)

    async def hold_outbox_lease(
        self, request: feed_pb2.HoldLeaseRequest, deadline_s: float
    ) -> feed_pb2.HoldLeaseResponse:
        return await self._call(request, feed_pb2.HoldLeaseResponse, deadline_s)

    async def outbox_progress(self, shard: feed_pb2.Shard) -> feed_pb2.OutboxProgress:
        request = feed_pb2.GetProgressRequest(shard=shard)
        return (await self._call(request, feed_pb2.GetProgressResponse)).progress

    async def feed(self, from_position: int = 1, from_offset: int = 0, **wanted: bool) -> AsyncIterator[feed_pb2.Event]:
        """Yield every event from the given position, exactly once and in order, and keep waiting for new events.

        To resume later, start after the last event that you processed. Only `pages` can return columns, so `in_columns`
        and `all_brief` are ignored.
        """
        wanted |= {"in_columns": False, "all_brief": False}
        async for page in self.pages(from_position, from_offset, **wanted):
            for event in page.events:
                yield event
