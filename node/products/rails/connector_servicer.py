"""The gRPC service through which the connectors fetch outgoing payments and look-ups, and report incoming money."""

from __future__ import annotations

import asyncio
from typing import Any

from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.rails.v1 import rails_pb2_grpc

from node.products.rails import balances
from node.products.rails.claims import claim_of
from node.products.rails.engine import BATCH_MAX, OutgoingEngine
from node.products.rails.incoming import IncomingPayments
from node.products.rails.quoting import OutgoingQuotes
from node.service.product import NodeParts
from node.service.rpc.codec import check_count
from node.service.rpc.errors import InvalidRequestError

PARTNERS_IN_CLAIM_MAX = 64


class ConnectorServicer(rails_pb2_grpc.ConnectorServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        self._view, self._guard, self._barrier = parts.view, parts.guard, parts.barrier
        self._admission = parts.admission
        self._engine, self._lookups = parts.shared(OutgoingEngine), parts.shared(OutgoingQuotes).lookups
        self._incoming = parts.shared(IncomingPayments)

    async def ClaimPayments(self, request: pb.ClaimPaymentsRequest, context: Any) -> pb.ClaimPaymentsResponse:
        async with self._guard.call("ClaimPayments", context, leader_only=True):
            check_count("capacities", len(request.capacities), PARTNERS_IN_CLAIM_MAX)
            if (total := sum(one.sends_max + one.queries_max for one in request.capacities)) > BATCH_MAX:
                raise InvalidRequestError(f"capacities: at most {BATCH_MAX} payments in one call, is {total}")
            sends, queries = await self._engine.claim(request.capacities)
            claims = [claim_of(self._view, one, pb.ACTION_SEND) for one in sends]
            claims += (claim_of(self._view, one, pb.ACTION_QUERY) for one in queries)
            return pb.ClaimPaymentsResponse(claims=claims)

    async def ReportOutcomes(self, request: pb.ReportOutcomesRequest, context: Any) -> pb.ReportOutcomesResponse:
        async with self._guard.call("ReportOutcomes", context, leader_only=True):
            check_count("reports", len(request.reports), BATCH_MAX)
            check_count("balances", len(request.balances), PARTNERS_IN_CLAIM_MAX)
            await balances.recording(self._view, request.balances).commit(self._admission)
            standings = await self._engine.report(request.reports)
            return pb.ReportOutcomesResponse(
                states=[one.public_state if one is not None else pb.STATE_UNSPECIFIED for one in standings]
            )

    async def RequestQueries(self, request: pb.RequestQueriesRequest, context: Any) -> pb.RequestQueriesResponse:
        async with self._guard.call("RequestQueries", context, leader_only=True):
            check_count("queries", len(request.queries), BATCH_MAX)
            return pb.RequestQueriesResponse(found=await self._engine.request_queries(request.queries))

    async def ClaimLookups(self, request: pb.ClaimLookupsRequest, context: Any) -> pb.ClaimLookupsResponse:
        async with self._guard.call("ClaimLookups", context, leader_only=True):
            check_count("partners", len(request.partners), PARTNERS_IN_CLAIM_MAX)
            return pb.ClaimLookupsResponse(lookups=await self._lookups.claim(request.partners, BATCH_MAX))

    async def AnswerLookups(self, request: pb.AnswerLookupsRequest, context: Any) -> pb.AnswerLookupsResponse:
        async with self._guard.call("AnswerLookups", context, leader_only=True):
            check_count("answers", len(request.answers), BATCH_MAX)
            self._lookups.answer(request.answers)
            return pb.AnswerLookupsResponse()

    async def FindCustomer(self, request: pb.FindCustomerRequest, context: Any) -> pb.FindCustomerResponse:
        async with self._guard.call("FindCustomer", context, leader_only=True):
            await self._barrier()
            return self._incoming.find_customer(request)

    async def ReceivePayments(self, request: pb.ReceivePaymentsRequest, context: Any) -> pb.ReceivePaymentsResponse:
        async with self._guard.call("ReceivePayments", context, leader_only=True):
            check_count("payments", len(request.payments), BATCH_MAX)
            await self._barrier()
            results = await asyncio.gather(*map(self._incoming.receive, request.payments))
            return pb.ReceivePaymentsResponse(results=results)

    async def AmendPayments(self, request: pb.AmendPaymentsRequest, context: Any) -> pb.AmendPaymentsResponse:
        async with self._guard.call("AmendPayments", context, leader_only=True):
            check_count("amendments", len(request.amendments), BATCH_MAX)
            await self._barrier()
            results = await asyncio.gather(*map(self._incoming.amend, request.amendments))
            return pb.AmendPaymentsResponse(results=results)

    async def GetReceivedPayment(
        self, request: pb.GetReceivedPaymentRequest, context: Any
    ) -> pb.GetReceivedPaymentResponse:
        async with self._guard.call("GetReceivedPayment", context, leader_only=True):
            await self._barrier()
            result = await self._incoming.result_of(request)
            return pb.GetReceivedPaymentResponse(result=result)
