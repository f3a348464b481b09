"""The gRPC service through which staff review outgoing payments, incoming payments and bank accounts."""

from __future__ import annotations

import asyncio
import heapq
import re
from datetime import UTC, date, datetime
from typing import Any

from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.rails.v1 import rails_pb2_grpc

from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import CURRENCIES
from node.ledger.records import reference_of
from node.payments.receipts import parse_receipt
from node.products.rails import balances, bank_accounts, incoming_review, review, routes, states, suspense
from node.products.rails.engine import BATCH_MAX, OutgoingEngine
from node.products.rails.incoming_states import index_start
from node.products.rails.states import PROGRESS, Outgoing
from node.service.approvals.proposals import Proposals
from node.service.payments.stored import StoredPayments
from node.service.product import NodeParts
from node.service.records.long_reads import long_read
from node.service.rpc.auth import person_of
from node.service.rpc.codec import check_count, id_from_bytes
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import LedgerStore

_TIME_NS_MAX = (1 << 64) - 1


def page_token(token: str, form: str) -> str:
    if token and not re.fullmatch(form, token, re.ASCII):
        raise InvalidRequestError("page_token: must be empty, or come from the previous page")
    return token


def partner_account(store: LedgerStore, currency: str, partner: str) -> int:
    if not (account := routes.partner_account(store, currency, partner)):
        raise InvalidRequestError("partner: has no account in this currency")
    return account


def day_ns(text: str, currency: str, field: str = "day") -> tuple[int, int]:
    """Return the start and the end of a day in the currency's country."""
    try:
        day = date.fromisoformat(text)
    except ValueError:
        day = date.min
    if not 2000 <= day.year < 2200:
        raise InvalidRequestError(f"{field}: must be a date in the form YYYY-MM-DD")
    return clock_of(currency).start_ns(day), clock_of(currency).end_ns(day)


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
            after = int(page_token(request.page_token, "[0-9a-f]{16}") or "0", 16)
            later = [one for one in pending if one.payment.reference > after]
            oldest = heapq.nsmallest(BATCH_MAX, later, key=lambda one: one.payment.reference)
            return pb.ListOutgoingPaymentsResponse(
                payments=[review.described(self._view, one) for one in oldest],
                total=len(pending),
                next_page_token=f"{oldest[-1].payment.reference:016x}" if len(later) > BATCH_MAX else "",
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
            await self._barrier()
            ids = dict.fromkeys([request.payment_id, *request.more_payment_ids])
            check_count("payments", len(ids), BATCH_MAX)
            payments = [self._find("payment_id", id_from_bytes(one, "payment_id")) for one in ids]
            maker = person_of(context.auth_context())
            commands = review.resolving(self._view, payments, request, maker)
            proposal = await self._proposals.propose(review.RESOLUTION, maker, commands)
            return pb.ProposeResolutionResponse(proposal_id=proposal.request_id)

    async def CancelOutgoingPayment(
        self, request: pb.CancelOutgoingPaymentRequest, context: Any
    ) -> pb.CancelOutgoingPaymentResponse:
        async with self._guard.call("CancelOutgoingPayment", context, leader_only=True):
            await self._barrier()
            payment = self._find("payment_id", id_from_bytes(request.payment_id, "payment_id"))
            await self._engine.cancel(payment, person_of(context.auth_context()), review.checked_reason(request.reason))
            return pb.CancelOutgoingPaymentResponse()

    async def ListPartners(self, request: pb.ListPartnersRequest, context: Any) -> pb.ListPartnersResponse:
        async with self._guard.call("ListPartners", context):
            await self._barrier()
            plan = self._engine.routes.in_force(request.currency, self._view.time_ns())
            partners = [balances.described(self._store, plan, name) for name in plan.partners] if plan else []
            return pb.ListPartnersResponse(partners=partners)

    async def GetPartnerReport(self, request: pb.GetPartnerReportRequest, context: Any) -> pb.GetPartnerReportResponse:
        async with self._guard.call("GetPartnerReport", context, leader_only=True):
            start_ns, end_ns = day_ns(request.day, request.currency)
            token = page_token(request.page_token, "[0-9]{8}/[0-9a-f]{16}")
            await self._barrier()
            account = partner_account(self._store, request.currency, request.partner)
            after_key = f"{account}/{token}" if token else self._key_before(account, start_ns)
            return await long_read(
                self._store, self._report_page, account, after_key, self._key_before(account, end_ns)
            )

    def _report_page(self, account: int, after_key: str, last_key: str) -> pb.GetPartnerReportResponse:
        page = PROGRESS.page(self._store, after_key, BATCH_MAX, last_key)
        payments = (self._find("page_token", int(one.value.payment_id, 16)) for one in page)
        return pb.GetPartnerReportResponse(
            payments=[review.described(self._view, states.standing_of(self._store, one)) for one in payments],
            next_page_token=page[-1].key.partition("/")[2] if len(page) == BATCH_MAX else "",
            prepaid_minor=routes.prepaid_minor(self._store, account),
        )

    async def ListIncomingPayments(
        self, request: pb.ListIncomingPaymentsRequest, context: Any
    ) -> pb.ListIncomingPaymentsResponse:
        async with self._guard.call("ListIncomingPayments", context, leader_only=True):
            if request.currency not in CURRENCIES:
                raise InvalidRequestError("currency: must be a known currency code")
            start_ns, end_ns = day_ns(request.day, request.currency) if request.day else (0, _TIME_NS_MAX)
            token = page_token(request.page_token, "[0-9a-f]{32}")
            await self._barrier()
            if request.only_review:
                return await asyncio.to_thread(incoming_review.listed, self._view, request.currency, token)
            owner = partner_account(self._store, request.currency, request.partner) if request.day else request.currency
            after_key = f"{owner}/{token}" if token else index_start(owner, start_ns)
            return await asyncio.to_thread(suspense.listed, self._view, owner, after_key, index_start(owner, end_ns))

    async def ProposeAllocation(
        self, request: pb.ProposeAllocationRequest, context: Any
    ) -> pb.ProposeAllocationResponse:
        async with self._guard.call("ProposeAllocation", context, leader_only=True):
            maker = person_of(context.auth_context())
            await self._barrier()
            command, transfer = suspense.allocating(self._view, request, maker)
            proposal = await self._proposals.propose(suspense.ALLOCATION, maker, [command], transfer)
            return pb.ProposeAllocationResponse(proposal_id=proposal.request_id)

    async def ProposeIncomingResolution(
        self, request: pb.ProposeIncomingResolutionRequest, context: Any
    ) -> pb.ProposeIncomingResolutionResponse:
        async with self._guard.call("ProposeIncomingResolution", context, leader_only=True):
            maker = person_of(context.auth_context())
            await self._barrier()
            commands, transfers = incoming_review.resolving(self._view, request, maker)
            proposal = await self._proposals.propose(incoming_review.RESOLUTION, maker, commands, transfers)
            return pb.ProposeIncomingResolutionResponse(proposal_id=proposal.request_id)

    async def ProposeBankAccount(
        self, request: pb.ProposeBankAccountRequest, context: Any
    ) -> pb.ProposeBankAccountResponse:
        async with self._guard.call("ProposeBankAccount", context, leader_only=True):
            maker = person_of(context.auth_context())
            command = bank_accounts.registering(self._view, request, maker)
            proposal = await self._proposals.propose(bank_accounts.REGISTRATION, maker, [command])
            return pb.ProposeBankAccountResponse(proposal_id=proposal.request_id)

    def _key_before(self, account: int, time_ns: int) -> str:
        """Return a key that follows those of the partner's earlier payments, and precedes those of all later ones."""
        first = reference_of(self._store.position_at(time_ns), 0)
        return f"{states.day_prefix(account, datetime.fromtimestamp(time_ns // 10**9, UTC))}{first - 1:016x}"

    async def _id_of_receipt(self, receipt: str) -> int:
        if (parsed := parse_receipt(receipt)) is None:
            return 0
        found = await asyncio.to_thread(StoredPayments(self._view).lookup_receipt, parsed, receipt)
        return int.from_bytes(found.payment.payment_id, "big")

    def _find(self, field: str, payment_id: int) -> Outgoing:
        if (payment := states.find(self._view, payment_id)) is None:
            raise InvalidRequestError(f"{field}: names no outgoing payment")
        return payment
