"""The gRPC services of outgoing payments: one for the connectors, and one for staff."""

from __future__ import annotations

import asyncio
import heapq
import re
from collections.abc import Sized
from datetime import UTC, datetime
from typing import Any

from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.rails.v1 import rails_pb2_grpc

from node.payments.receipts import parse_receipt
from node.service.approvals.proposals import Proposals
from node.service.payments.stored import StoredPayments
from node.service.product import NodeParts
from node.service.products.rails import review, routes, states
from node.service.products.rails.engine import BATCH_MAX, OutgoingEngine
from node.service.products.rails.schedule import LEASE_NS
from node.service.products.rails.states import PROGRESS, Outgoing
from node.service.rpc.auth import person_of
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError

PARTNERS_IN_CLAIM_MAX = 64
_PAGE_TOKEN = re.compile(r"([0-9a-f]{16})?", re.ASCII)


def _check_count(field: str, items: Sized, count_max: int) -> None:
    if len(items) > count_max:
        raise InvalidRequestError(f"{field}: at most {count_max} in one call, is {len(items)}")


def _claim(payment: Outgoing, action: pb.Action.ValueType, provider_reference: str = "") -> pb.Claim:
    return pb.Claim(
        payment_id=payment.payment_id.to_bytes(16, "big"),
        partner=payment.partner,
        action=action,
        lease_ms=LEASE_NS // 10**6,
        amount_minor=payment.amount_minor,
        currency=payment.currency,
        provider_reference=provider_reference,
        create_time_ns=payment.create_time_ns,
        airtime=pb.Airtime(msisdn=payment.recipient),
    )


class ConnectorServicer(rails_pb2_grpc.ConnectorServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        self._engine, self._guard = parts.shared(OutgoingEngine), parts.guard

    async def ClaimPayments(self, request: pb.ClaimPaymentsRequest, context: Any) -> pb.ClaimPaymentsResponse:
        async with self._guard.call("ClaimPayments", context, leader_only=True):
            _check_count("capacities", request.capacities, PARTNERS_IN_CLAIM_MAX)
            if (total := sum(one.sends_max + one.queries_max for one in request.capacities)) > BATCH_MAX:
                raise InvalidRequestError(f"capacities: at most {BATCH_MAX} payments in one call, is {total}")
            sends, queries = await self._engine.claim(request.capacities)
            claims = [_claim(payment, pb.ACTION_SEND) for payment in sends]
            claims += (_claim(one.payment, pb.ACTION_QUERY, one.progress.provider_reference) for one in queries)
            return pb.ClaimPaymentsResponse(claims=claims)

    async def ReportOutcomes(self, request: pb.ReportOutcomesRequest, context: Any) -> pb.ReportOutcomesResponse:
        async with self._guard.call("ReportOutcomes", context, leader_only=True):
            _check_count("reports", request.reports, BATCH_MAX)
            standings = await self._engine.report(request.reports)
            return pb.ReportOutcomesResponse(
                states=[one.public_state if one is not None else pb.STATE_UNSPECIFIED for one in standings]
            )

    async def RequestQueries(self, request: pb.RequestQueriesRequest, context: Any) -> pb.RequestQueriesResponse:
        async with self._guard.call("RequestQueries", context, leader_only=True):
            _check_count("queries", request.queries, BATCH_MAX)
            return pb.RequestQueriesResponse(found=await self._engine.request_queries(request.queries))


class RailsServicer(rails_pb2_grpc.RailsServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        self._engine, self._guard, self._barrier = parts.shared(OutgoingEngine), parts.guard, parts.barrier
        self._view, self._store = parts.view, parts.view.store
        self._proposals = Proposals(self._store, parts.admission, parts.view.time_ns)

    async def ListOutgoingPayments(
        self, request: pb.ListOutgoingPaymentsRequest, context: Any
    ) -> pb.ListOutgoingPaymentsResponse:
        async with self._guard.call("ListOutgoingPayments", context, leader_only=True):
            await self._barrier()
            await self._engine.catch_up()
            schedule = self._engine.schedule
            entries = (schedule.in_review if request.only_review else schedule.entries).values()
            pending = [one.standing for one in entries if one.standing.is_pending]
            pending = [one for one in pending if request.partner in ("", one.payment.partner)]
            oldest = heapq.nsmallest(BATCH_MAX, pending, key=lambda one: one.payment.reference)
            return pb.ListOutgoingPaymentsResponse(
                payments=[review.described(self._view, one) for one in oldest], total=len(pending)
            )

    async def GetOutgoingPayment(
        self, request: pb.GetOutgoingPaymentRequest, context: Any
    ) -> pb.GetOutgoingPaymentResponse:
        async with self._guard.call("GetOutgoingPayment", context, leader_only=True):
            await self._barrier()
            if request.receipt:
                payment = self._find("receipt", await self._id_of_receipt(request.receipt.strip().upper()))
            else:
                payment = self._find("payment_id", id_from_bytes(request.payment_id, "payment_id"))
            standing = states.standing_of(self._store, payment)
            return pb.GetOutgoingPaymentResponse(
                payment=review.described(self._view, standing), changes=review.changes_of(self._store, standing)
            )

    async def ProposeResolution(
        self, request: pb.ProposeResolutionRequest, context: Any
    ) -> pb.ProposeResolutionResponse:
        async with self._guard.call("ProposeResolution", context, leader_only=True):
            payment = self._find("payment_id", id_from_bytes(request.payment_id, "payment_id"))
            maker = person_of(context.auth_context())
            command = review.resolving(self._store, payment, request, maker)
            proposal = await self._proposals.propose(review.RESOLUTION, maker, [command])
            return pb.ProposeResolutionResponse(proposal_id=proposal.request_id)

    async def GetPartnerReport(self, request: pb.GetPartnerReportRequest, context: Any) -> pb.GetPartnerReportResponse:
        async with self._guard.call("GetPartnerReport", context, leader_only=True):
            try:
                day = datetime.strptime(request.day, "%Y-%m-%d").replace(tzinfo=UTC)
            except ValueError:
                raise InvalidRequestError("day: must be a date in the form YYYY-MM-DD") from None
            if not _PAGE_TOKEN.fullmatch(request.page_token):
                raise InvalidRequestError("page_token: must be empty, or come from the previous page")
            await self._barrier()
            if not (account := routes.partner_account(self._store, request.currency, request.partner)):
                raise InvalidRequestError("partner: has no prepaid account in this currency")
            prefix = states.day_prefix(account, day)
            page = PROGRESS.page(self._store, prefix + request.page_token, BATCH_MAX)
            page = [one for one in page if one.key.startswith(prefix)]
            payments = (self._find("page_token", int(one.value.payment_id, 16)) for one in page)
            return pb.GetPartnerReportResponse(
                payments=[review.described(self._view, states.standing_of(self._store, one)) for one in payments],
                next_page_token=page[-1].key.removeprefix(prefix) if len(page) == BATCH_MAX else "",
                prepaid_minor=routes.prepaid_minor(self._store, account),
            )

    async def _id_of_receipt(self, receipt: str) -> int:
        if (parsed := parse_receipt(receipt)) is None:
            return 0
        found = await asyncio.to_thread(StoredPayments(self._view).lookup_receipt, parsed, receipt)
        return int.from_bytes(found.payment.payment_id, "big")

    def _find(self, field: str, payment_id: int) -> Outgoing:
        if (payment := states.find(self._view, payment_id)) is None:
            raise InvalidRequestError(f"{field}: names no outgoing payment")
        return payment
