"""Implements CourierService, through which API edges claim callbacks and validations and report their results.

A validation asks a business whether it accepts an incoming payment.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from typing import Any

from kibubu.business.v1 import callbacks_pb2 as pb
from kibubu.business.v1 import callbacks_pb2_grpc

from node.ledger.statuses import PaymentKind, TransferCode
from node.outputs.callbacks import limits, records
from node.outputs.callbacks.deliveries import set_last_attempt
from node.outputs.callbacks.dispatch import CallbackContext, Dispatcher
from node.outputs.callbacks.records import MERCHANTS, RETURNS, Registrations, incoming_between, signing_keys
from node.service import sources
from node.service.api_keys.keys import BUSINESS_FORM
from node.service.operations import stored as operations
from node.service.operations.payment_orders import content_hash_of
from node.service.payments.order import Order
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.service.rpc.guard import Guard, Servicer, leader_only
from node.service.rpc.raft_waits import ReadBarrier

_NOT_VALIDATED = frozenset({*RETURNS, PaymentKind.REDEEM_VOUCHER})  # This money has already left its payer.
_REPORT_S = 0.25  # extra time for the edge to report a receiver's timeout


@dataclass(frozen=True, slots=True)
class _PendingValidation:
    parcel: pb.Parcel
    report: asyncio.Future[pb.Report]
    end_s: float  # the deadline, by the event loop's clock


class Validations:
    """Sends validation requests to payees through the edges, and awaits their verdicts.

    Nothing moves and nothing is logged while a verdict is awaited. If the leader fails, the payer's retry asks again.
    """

    def __init__(
        self, shared: CallbackContext, registrations: Registrations, barrier: ReadBarrier, guard: Guard,
        dispatch: Callable[[], Dispatcher],
    ) -> None:  # fmt: skip
        self._shared, self._view, self._registrations = shared, shared.view, registrations
        self._barrier, self._guard, self._dispatch = barrier, guard, dispatch
        self._loop = asyncio.get_running_loop()
        self._open: dict[bytes, _PendingValidation] = {}
        self._unclaimed: dict[bytes, _PendingValidation] = {}
        self._open_of: Counter[str] = Counter()

    def may_ask(self, account: int) -> bool:
        if self._view.store.account_kind(account) not in MERCHANTS:
            return False
        registration = self._registrations.of(account)
        return registration is not None and bool(registration.validation_url) and not registration.is_validation_off

    def is_needed(self, order: Order) -> bool:
        """Return whether the payee must validate the order.

        One that answers a step-up challenge was validated earlier.
        """
        if not self.may_ask(_payee(order)) or order.terms.code is TransferCode.OVERDRAFT_REPAYMENT:
            return False  # A lender must not keep a debt, and its fees, running by refusing the repayment.
        return order.terms.kind not in _NOT_VALIDATED and not order.signing.answer

    async def accepts(self, order: Order) -> bool:
        """Ask the payee and return whether it accepts, using its default if it gives no verdict.

        Raises a ServiceError.
        """
        await self._barrier()  # The request reveals that the PIN was correct, which a deposed leader must not do.
        registration = self._registrations.of(_payee(order))
        if registration is None or not registration.validation_url or registration.is_validation_off:
            return True
        event = self._event(order, registration)
        report = await self._ask(registration.business, event)
        self._keep(registration.business, pb.Delivery(event=event, account_number=_payee(order)), report)
        if not report.HasField("verdict"):
            return registration.accepts_by_default
        if report.verdict.accepted and report.verdict.payee_reference:
            kept = pb.Verdict(payee_reference=report.verdict.payee_reference[: limits.TEXT_KEPT_CHARACTERS_MAX])
            await self._shared.admission.submit(commands=[records.VERDICT.put(event.validation.payment_id, kept)])
        return report.verdict.accepted

    def _event(self, order: Order, registration: pb.Registration) -> pb.Event:
        incoming = incoming_between(self._view, order.payer_account, _payee(order))
        incoming.payment_id, incoming.time_ns = order.payment_id.to_bytes(16, "big"), self._view.time_ns()
        if order.promise.quote is not None:
            incoming.amount_minor = order.promise.quote.payee_amount_minor
        else:
            incoming.amount_minor, incoming.reference = order.amount_minor, self._whole_reference(order)
        return pb.Event(
            id=f"validation_{hashlib.blake2b(incoming.payment_id, digest_size=16).hexdigest()}",
            dialect=registration.dialect, url=registration.validation_url, create_time_ns=incoming.time_ns,
            context=registration.context, validation=incoming,
        )  # fmt: skip

    def _whole_reference(self, order: Order) -> str:
        """Return the full reference from the order's API operation, if it has one. The order holds only its beginning.

        A payer can choose any ID, so the content hash must match too.
        """
        number = order.posting.first_id or order.payment_id
        operation = operations.read(self._view.store, number.to_bytes(16, "big"))
        if operation is not None and content_hash_of(operation) == order.content_hash:
            return operation.transaction.reference
        return order.reference.decode(errors="ignore")

    async def _ask(self, business: str, event: pb.Event) -> pb.Report:
        # Refuse instead of applying the default, or a flood of payments could bypass the business's validation.
        if len(self._open) >= limits.VALIDATIONS_MAX or self._open_of[business] >= limits.VALIDATIONS_OF_BUSINESS_MAX:
            raise self._guard.queue_full(
                "validations", "too many payments are awaiting validation by their payee; nothing was applied"
            )
        ticket = pb.Ticket(business=business, validation_id=sources.random_bytes(16))
        parcel = pb.Parcel(ticket=ticket, event=event, signing_keys=signing_keys(self._view, business))
        question = _PendingValidation(parcel, self._loop.create_future(), self._loop.time() + limits.VALIDATION_S)
        self._open[ticket.validation_id] = self._unclaimed[ticket.validation_id] = question
        self._open_of[business] += 1
        self._shared.has_work.set()
        try:
            await asyncio.wait([question.report], timeout=limits.VALIDATION_CLAIM_S)
            if ticket.validation_id not in self._unclaimed:
                await asyncio.wait([question.report], timeout=question.end_s + _REPORT_S - self._loop.time())
        finally:
            del self._open[ticket.validation_id]
            self._unclaimed.pop(ticket.validation_id, None)
            self._open_of[business] -= 1
        if question.report.done():
            return question.report.result()
        error = "no API edge reported sending the validation request in time"
        return pb.Report(attempt=pb.Attempt(send_time_ns=event.create_time_ns, error=error))

    def _keep(self, business: str, delivery: pb.Delivery, report: pb.Report) -> None:
        if report.HasField("verdict"):
            delivery.state, outcome = pb.DELIVERY_STATE_DELIVERED, "accepted" if report.verdict.accepted else "refused"
        else:
            delivery.state, outcome = pb.DELIVERY_STATE_FAILED, "no_verdict" if report.HasField("ticket") else "no_edge"
        delivery.attempts = 1
        set_last_attempt(delivery, report.attempt)
        with suppress(NotAppliedError):  # A new leader accepts payments before it starts dispatching callbacks.
            self._dispatch().keep(business, delivery)
        self._shared.metrics.validations.labels(outcome).inc()

    def parcels(self) -> list[pb.Parcel]:
        """Return the unclaimed validation requests, regardless of the edge's capacity, because payers are waiting."""
        questions = [self._unclaimed.pop(key) for key in list(islice(self._unclaimed, limits.CLAIM_PARCELS_MAX))]
        for question in questions:
            question.parcel.timeout_ms = max(int((question.end_s - self._loop.time()) * 1_000), 0)
        return [question.parcel for question in questions]

    def report(self, report: pb.Report) -> None:
        question = self._open.get(report.ticket.validation_id)
        if question is not None and not question.report.done():
            question.report.set_result(report)


def _payee(order: Order) -> int:
    """Return the account that receives the money. A remittance names its receiver only in the quote."""
    return (order.promise.quote or order).payee_account


class CourierServicer(Servicer, callbacks_pb2_grpc.CourierServiceServicer):
    def __init__(
        self, shared: CallbackContext, guard: Guard, dispatch: Callable[[], Dispatcher], validations: Validations
    ) -> None:
        self._shared, self._guard, self._dispatch, self._validations = shared, guard, dispatch, validations

    @leader_only
    async def ClaimParcels(self, request: pb.ClaimParcelsRequest, context: Any) -> pb.ClaimParcelsResponse:
        self._shared.metrics.claims.inc()
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.CLAIM_WAIT_S):
                while not (response := self._claim(request)).parcels:
                    self._shared.has_work.clear()
                    await self._shared.has_work.wait()
        return response

    def _claim(self, request: pb.ClaimParcelsRequest) -> pb.ClaimParcelsResponse:
        self._guard.check_leader()
        response = pb.ClaimParcelsResponse()
        with suppress(NotAppliedError):  # Payments are validated even while the dispatcher restarts.
            response = self._dispatch().claim(request.room, request.room_for_slow)
        if validations := self._validations.parcels():
            return pb.ClaimParcelsResponse(parcels=[*validations, *response.parcels])
        return response

    @leader_only
    async def ReportAttempts(self, request: pb.ReportAttemptsRequest, context: Any) -> pb.ReportAttemptsResponse:
        reports = [(one, one.ticket) for one in request.reports[:]]
        if not all(map(BUSINESS_FORM.fullmatch, {ticket.business for _, ticket in reports})):
            raise InvalidRequestError("ticket: must be the ticket of a parcel that ClaimParcels returned")
        for report in [one for one, ticket in reports if ticket.validation_id]:
            self._validations.report(report)
        if deliveries := [one for one, ticket in reports if not ticket.validation_id]:
            dispatch = self._dispatch()
            for report in deliveries:
                dispatch.report(report)
            await dispatch.writer.flush()
        return pb.ReportAttemptsResponse()
