"""Implements FraudReportsService. Histories are read in threads, so that payments do not wait for them."""

from __future__ import annotations

import asyncio
from typing import Any

from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from kibubu.fraud_reports.v1 import fraud_reports_pb2_grpc

from node.products.fraud_reports import cases, payouts, reading, renewals
from node.products.fraud_reports.filing import ATTEMPTS_MAX, ReportFiling
from node.products.fraud_reports.holds import HOLDS_MAX
from node.service.approvals.proposals import Proposals
from node.service.payments.fraud_reports import REPORT
from node.service.product import NodeParts
from node.service.records.transaction import Transaction
from node.service.rpc.auth import person_of, role_of
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.service.rpc.roles import ANALYST, CARE

COMMENT_BYTES_MAX = 500


class FraudReportsServicer(fraud_reports_pb2_grpc.FraudReportsServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        self._parts, self._view, self._store, self._guard = parts, parts.view, parts.view.store, parts.guard
        self._writing = parts.shared(renewals.writing_lock)
        self._filing = ReportFiling(parts, self._writing)
        self._proposals = Proposals(self._store, parts.admission, parts.view.time_ns)

    async def ReportFraud(self, request: pb.ReportFraudRequest, context: Any) -> pb.ReportFraudResponse:
        async with self._guard.call("ReportFraud", context, leader_only=True):
            await self._parts.barrier()
            role = role_of(context.auth_context())
            is_staff = role in (CARE, ANALYST) or (role == "operator" and request.account_number)
            staff = person_of(context.auth_context()) if is_staff else ""
            return await self._filing.take(request, staff, is_by_analyst=role == ANALYST)

    async def ListFraudReports(self, request: pb.ListFraudReportsRequest, context: Any) -> pb.ListFraudReportsResponse:
        async with self._guard.call("ListFraudReports", context):
            await self._parts.barrier()
            return await asyncio.to_thread(reading.listed, self._view, request)

    async def GetFraudReport(self, request: pb.GetFraudReportRequest, context: Any) -> pb.GetFraudReportResponse:
        async with self._guard.call("GetFraudReport", context):
            await self._parts.barrier()
            report = await self._in_full(request.number)
            return pb.GetFraudReportResponse(found=report is not None, report=report)

    async def DecideFraudReport(
        self, request: pb.DecideFraudReportRequest, context: Any
    ) -> pb.DecideFraudReportResponse:
        async with self._guard.call("DecideFraudReport", context, leader_only=True), self._writing:
            key = cases.request_key_of(request.request_id, request.state, *request.spared_accounts)
            if request.state not in (pb.REPORT_STATE_UPHELD, pb.REPORT_STATE_REJECTED):
                raise InvalidRequestError("state: must be upheld or rejected")
            if len(request.comment.encode()) > COMMENT_BYTES_MAX:
                raise InvalidRequestError(f"comment: must be at most {COMMENT_BYTES_MAX} bytes")
            if len(request.spared_accounts) > HOLDS_MAX:
                raise InvalidRequestError(f"spared_accounts: must be at most {HOLDS_MAX}")
            await self._parts.barrier()
            analyst = person_of(context.auth_context())
            for _ in range(ATTEMPTS_MAX):
                transaction = Transaction(self._store, self._view.time_ns(), analyst)
                await asyncio.to_thread(cases.decide, self._view, transaction, request, key, analyst)
                if await transaction.commit(self._parts.admission):
                    return pb.DecideFraudReportResponse(report=await self._in_full(request.number))
            raise NotAppliedError("the recipients' balances keep changing; freeze their accounts, and try again")

    async def ProposeFraudPayout(
        self, request: pb.ProposeFraudPayoutRequest, context: Any
    ) -> pb.ProposeFraudPayoutResponse:
        async with self._guard.call("ProposeFraudPayout", context, leader_only=True):
            request_id, maker = id_from_bytes(request.request_id, "request_id"), person_of(context.auth_context())
            if request.amount_minor and not request.reimburses:
                raise InvalidRequestError("amount_minor: must be 0, because a return takes all that is held")
            await self._parts.barrier()
            store, report = self._store, REPORT.read_or_empty(self._store, request.number)
            if (payout := payouts.PAYOUT.read(store, request_id)) is None:
                losses = await asyncio.to_thread(payouts.ReportLosses, store, report)
                payout = payouts.payout_of(store, report, losses, request.amount_minor, reimburses=request.reimburses)
            elif (payout.number, not payout.holders) != (request.number, request.reimburses):
                raise InvalidRequestError("request_id: was already used for another request")
            command = payouts.PAYOUT.put(request_id, payout, author=maker, replaces_version=0)
            proposal = await self._proposals.propose(payouts.POLICY, maker, [command])
            return pb.ProposeFraudPayoutResponse(proposal_id=proposal.request_id)

    async def _in_full(self, number: int) -> pb.FraudReport | None:
        report = REPORT.read(self._store, number)
        return await asyncio.to_thread(reading.in_full, self._view, report) if report is not None else None
