"""Makes the calls to the leader that one partner's own requests cause. Concurrent calls are sent in batches."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from kibubu.rails.v1 import rails_pb2 as pb

from kibubu_client.errors import KibubuError, NotAppliedError, UnknownOutcomeError
from kibubu_shared.process.tasks import cancel_all

BATCH_MAX = 200  # the leader's limit for one call
QUEUED_MAX = 5_000
READS_MAX = 32  # concurrent calls that cannot be batched; one message of a bank may ask about a thousand payments

CallLeader = Callable[[str, Any], Awaitable[Any]]  # takes a method of ConnectorService and its request
_log = logging.getLogger("kibubu.connectors")


class Batcher[Item, Reply]:
    """Sends one batch at a time. Items that are submitted meanwhile form the next batch."""

    def __init__(self, send: Callable[[list[Item]], Awaitable[Sequence[Reply]]]) -> None:
        self._send = send
        self._queued: list[tuple[Item, asyncio.Future[Reply]]] = []
        self._sending: asyncio.Task[None] | None = None

    async def submit(self, item: Item) -> Reply:
        """Return the item's reply. Raises a KibubuError."""
        if len(self._queued) >= QUEUED_MAX:
            raise NotAppliedError(f"{QUEUED_MAX} requests are already queued for the leader")
        reply: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()
        self._queued.append((item, reply))
        if self._sending is None or self._sending.done():
            self._sending = asyncio.create_task(self._send_all())
        return await reply

    async def _send_all(self) -> None:
        while batch := self._queued[:BATCH_MAX]:
            del self._queued[: len(batch)]
            failure: KibubuError = UnknownOutcomeError("the call to the leader was interrupted")
            try:
                if len(values := await self._send([item for item, _ in batch])) != len(batch):
                    raise UnknownOutcomeError(f"{len(batch)} requests got {len(values)} responses")
                for (_, reply), value in zip(batch, values, strict=True):
                    if not reply.done():  # The caller may have given up.
                        reply.set_result(value)
            except KibubuError as error:
                failure = error
            finally:
                for _, reply in batch:
                    if not reply.done():
                        reply.set_exception(failure)

    async def close(self) -> None:
        for _, reply in self._queued:
            reply.cancel()
        if self._sending is not None:
            await cancel_all([self._sending])


class LeaderLink:
    """The leader, as one partner's adapter sees it. Every call carries that partner's name and no other.

    Call it only for authenticated requests. Each method raises a KibubuError if the leader gave no result, and is safe
    to repeat.
    """

    def __init__(
        self, partner: str, call_leader: CallLeader, on_discrepancy: Callable[[], None] = lambda: None
    ) -> None:
        self._partner, self._call_leader, self._on_discrepancy = partner, call_leader, on_discrepancy
        self._reads = asyncio.Semaphore(READS_MAX)
        self._reports = Batcher(self._send_reports)
        self._incoming = Batcher(self._send_incoming)
        self._amendments = Batcher(self._send_amendments)

    async def report(self, report: pb.Report) -> pb.State.ValueType:
        """Record an outcome, and return the payment's state. It is unspecified if the partner has no such payment."""
        report.partner = self._partner
        return await self._reports.submit(report)

    async def receive(self, incoming: pb.Incoming) -> pb.Received:
        """Credit money that the partner has sent, once for each reference."""
        incoming.partner = self._partner
        received = await self._incoming.submit(incoming)
        if received.result == pb.INCOMING_RESULT_DIFFERS and not incoming.may_refuse:
            self._note_unrecorded(incoming.reference, received.detail or "the reference was used with other content")
        return received

    async def amend(self, amendment: pb.Amendment) -> pb.Received:
        """Commit an incoming payment or take it back. The result is unspecified if the payment has not arrived."""
        amendment.partner = self._partner
        received = await self._amendments.submit(amendment)
        if received.result in (pb.INCOMING_RESULT_TRY_AGAIN, pb.INCOMING_RESULT_INVALID):
            self._note_unrecorded(amendment.reference, received.detail)
            raise UnknownOutcomeError(f"the message about {amendment.reference!r} must be repeated: {received.detail}")
        return received

    async def request_query(self, query: pb.QueryRequest) -> bool:
        """Have an outgoing payment's status queried, even if it has ended. Return whether the payment was found."""
        query.partner = self._partner
        return bool((await self._read("RequestQueries", pb.RequestQueriesRequest(queries=[query]))).found)

    def _note_unrecorded(self, reference: str, reason: str) -> None:
        _log.error("%s: discrepancy: the ledger did not take a message about %r: %s", self._partner, reference, reason)
        self._on_discrepancy()

    async def get_received(self, reference: str, identifiers: Mapping[str, str] | None = None) -> pb.Received:
        request = pb.GetReceivedPaymentRequest(partner=self._partner, reference=reference, identifiers=identifiers)
        received: pb.Received = (await self._read("GetReceivedPayment", request)).result
        return received

    async def find_customer(self, msisdn: str, currency: str = "") -> pb.FindCustomerResponse:
        request = pb.FindCustomerRequest(partner=self._partner, currency=currency, msisdn=msisdn)
        customer: pb.FindCustomerResponse = await self._read("FindCustomer", request)
        return customer

    async def _read(self, method: str, request: Any) -> Any:
        async with self._reads:
            return await self._call_leader(method, request)

    async def _send_reports(self, reports: list[pb.Report]) -> list[pb.State.ValueType]:
        return [*(await self._call_leader("ReportOutcomes", pb.ReportOutcomesRequest(reports=reports))).states]

    async def _send_incoming(self, payments: list[pb.Incoming]) -> list[pb.Received]:
        return [*(await self._call_leader("ReceivePayments", pb.ReceivePaymentsRequest(payments=payments))).results]

    async def _send_amendments(self, amendments: list[pb.Amendment]) -> list[pb.Received]:
        return [*(await self._call_leader("AmendPayments", pb.AmendPaymentsRequest(amendments=amendments))).results]

    async def close(self) -> None:
        await self._amendments.close()
        await self._reports.close()
        await self._incoming.close()
