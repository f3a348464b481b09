"""The Python client of a Kibubu cluster: all calls in one class, a file for each kind."""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import cached_property
from typing import Any

from kibubu.feed.v1 import feed_pb2, feed_pb2_grpc

from kibubu_client.books import LedgerCalls
from kibubu_client.business import BusinessCalls
from kibubu_client.business_accounts import BusinessAccountCalls
from kibubu_client.callbacks import CallbackCalls
from kibubu_client.consents import ConsentCalls
from kibubu_client.credentials import CredentialCalls
from kibubu_client.customers import CustomerCalls
from kibubu_client.feed import Feed
from kibubu_client.habits import HabitCalls
from kibubu_client.pay_requests import PayRequestCalls
from kibubu_client.payments import PaymentCalls
from kibubu_client.screen_reads import ScreenReads
from kibubu_client.transfers import TransferCalls


class Client(
    TransferCalls,
    PaymentCalls,
    HabitCalls,
    PayRequestCalls,
    CustomerCalls,
    CredentialCalls,
    CallbackCalls,
    ConsentCalls,
    BusinessAccountCalls,
    BusinessCalls,
    LedgerCalls,
):
    """Follows the leader, asks again with the same id, joins concurrent calls into batches.

    Needs a running event loop. Each method raises NotAppliedError, UnknownOutcomeError or InvalidRequestError; business
    refusals are statuses in the answer.
    """

    @cached_property
    def screen_reads(self) -> ScreenReads:
        """Reads for USSD screens, which followers answer."""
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
        """The feed as its pages, which say how far they go and how far the node is; `wanted` as Feed takes it."""
        return Feed(self._leader.channels, position, offset, **wanted)

    async def hold_outbox_lease(
        self, request: feed_pb2.HoldLeaseRequest, deadline_s: float
    ) -> feed_pb2.HoldLeaseResponse:
        stub = feed_pb2_grpc.OutboxServiceStub
        response: feed_pb2.HoldLeaseResponse = await self._leader.call(stub, "HoldLease", request, deadline_s)
        return response

    async def outbox_progress(self, shard: feed_pb2.Shard) -> feed_pb2.OutboxProgress:
        stub, request = feed_pb2_grpc.OutboxServiceStub, feed_pb2.GetProgressRequest(shard=shard)
        response: feed_pb2.GetProgressResponse = await self._leader.call(stub, "GetProgress", request, self._deadline_s)
        return response.progress

    async def feed(self, from_position: int = 1, from_offset: int = 0, **wanted: bool) -> AsyncIterator[feed_pb2.Event]:
        """Every event from there on, once, in order, and for ever: resume behind the last one that was taken in."""
        async for page in self.pages(from_position, from_offset, **wanted):
            for event in page.events:
                yield event
