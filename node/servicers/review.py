"""Implements ReviewService, through which analysts decide held payments, and staff propose and decide reversals."""

from __future__ import annotations

import asyncio
from typing import Any

from kibubu.review.v1 import review_pb2 as pb
from kibubu.review.v1 import review_pb2_grpc

from node.ledger.records import OutcomeFlag, Records
from node.ledger.statuses import PaymentStatus, Status
from node.products.fraud_review.rules.labels import Labels
from node.products.fraud_review.rules.queue import ReviewQueue, WaitingPayments, links_around
from node.products.fraud_review.rules.verdicts import REFUSE, RELEASE, Opinion, Verdicts
from node.products.reversals.orders import propose_reversal
from node.products.reversals.rules import ReversalDecisions, pending_reversals
from node.service.approvals.maker_checker import Decision
from node.service.approvals.reservations import check_not_frozen
from node.service.limits import ANALYST_BYTES_MAX, REVIEW_COMMENT_BYTES_MAX, REVIEW_PAGE_DEFAULT, REVIEW_PAGE_MAX
from node.service.payments.history import id_of
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.stages.outcome import refusal
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.auth import person_of, role_of
from node.service.rpc.codec import id_from_bytes, page_size, status_name
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.guard import Guard, Servicer, leader_only
from node.service.rpc.raft_waits import ReadBarrier
from node.storage.books.ledger_store import StoredPayment
from node.storage.books.reservations import HeldChain

_DONE = {pb.VERDICT_RELEASE: pb.REVIEW_STATE_RELEASED, pb.VERDICT_REFUSE: pb.REVIEW_STATE_REFUSED}
_VERDICTS = {pb.VERDICT_RELEASE: RELEASE, pb.VERDICT_REFUSE: REFUSE}
_WAITING = pb.REVIEW_STATE_WAITING


class ReviewServicer(Servicer, review_pb2_grpc.ReviewServiceServicer):
    def __init__(
        self,
        queue: ReviewQueue,
        admission: Admission,
        barrier: ReadBarrier,
        guard: Guard,
        view: LedgerView,
        pipeline: PaymentPipeline,
        verdicts: Verdicts,
        labels: Labels,
    ) -> None:
        self._queue = queue
        self._waiting = WaitingPayments(view, queue)
        self._labels = labels
        self._verdicts = verdicts
        self._view = view
        self._pipeline = pipeline
        self._barrier = barrier
        self._guard = guard
        self._reversals = ReversalDecisions(view, admission)

    async def ListHeldPayments(self, request: pb.ListHeldPaymentsRequest, context: Any) -> pb.ListHeldPaymentsResponse:
        size = await self._begin_page(request.page_size)
        payments, total = await self._queue.waiting(size, request.skip)
        return pb.ListHeldPaymentsResponse(payments=payments, waiting_total=total)

    async def ListWaitingPayments(
        self, request: pb.ListWaitingPaymentsRequest, context: Any
    ) -> pb.ListWaitingPaymentsResponse:
        size = await self._begin_page(request.page_size)
        return await self._waiting.page(size, request.skip)

    async def GetHeldPayment(self, request: pb.GetHeldPaymentRequest, context: Any) -> pb.GetHeldPaymentResponse:
        payment_id = id_from_bytes(request.payment_id, "payment_id")
        await self._barrier()
        if request.is_waiting:
            payment = self._waiting.find(payment_id)
        else:
            stored = self._queue.held(payment_id)
            payment = self._queue.describe(stored) if stored is not None else None
        if payment is None:
            return pb.GetHeldPaymentResponse(found=False)
        payer, payee = payment.payer.account_number, payment.payee.account_number
        return pb.GetHeldPaymentResponse(
            found=True,
            payment=payment,
            payer_history=self._queue.history(payer),
            payee_history=self._queue.history(payee) if payee else (),
            links=links_around(self._view.store, payer, payee or payer),
        )

    @leader_only
    async def DecideHeldPayment(
        self, request: pb.DecideHeldPaymentRequest, context: Any
    ) -> pb.DecideHeldPaymentResponse:
        payment_id = id_from_bytes(request.payment_id, "payment_id")
        if request.verdict not in _DONE:
            raise InvalidRequestError("verdict: must be release or refuse")
        analyst = _person(request.analyst, "analyst", context)
        await self._barrier()
        stored = self._queue.held(payment_id)
        if stored is None:
            raise InvalidRequestError("payment_id: no held payment has this ID")
        # Use the canonical ID. Opinions count for a whole linked chain, whichever member was named. For a
        # challenged payment, the held payment is the one that the answer created.
        payment_id = stored.ids[0] if isinstance(stored, HeldChain) else id_of(stored)
        if self._queue.state(stored) == _WAITING and request.verdict == pb.VERDICT_RELEASE:
            check_not_frozen(self._view.store, self._queue.parties(stored))
        opinion = Opinion(analyst, _VERDICTS[request.verdict], _comment(request.comment))
        decided = await self._verdicts.decide(stored, payment_id, opinion)
        if decided.reply is None:
            return pb.DecideHeldPaymentResponse(
                status_name=status_name(Status.OK), state=_WAITING, analysts_missing=decided.missing
            )
        return pb.DecideHeldPaymentResponse(**self._result(stored, request.verdict, decided.reply))

    async def ListLabels(self, request: pb.ListLabelsRequest, context: Any) -> pb.ListLabelsResponse:
        size = await self._begin_page(request.page_size)
        try:
            labels, token = self._labels.page(request.page_token, size, request.until_ns)
        except ValueError as error:
            raise InvalidRequestError(str(error)) from error
        return pb.ListLabelsResponse(labels=labels, next_page_token=token)

    async def ListReversals(self, request: pb.ListReversalsRequest, context: Any) -> pb.ListReversalsResponse:
        size = await self._begin_page(request.page_size)
        only = id_from_bytes(request.payment_id, "payment_id") if request.payment_id else 0
        reversals, total = await asyncio.to_thread(pending_reversals, self._view.store, size, only, request.skip)
        return pb.ListReversalsResponse(reversals=reversals, waiting_total=total)

    @leader_only
    async def ProposeReversal(self, request: pb.ProposeReversalRequest, context: Any) -> pb.ProposeReversalResponse:
        payment_id = id_from_bytes(request.payment_id, "payment_id")
        original_id = id_from_bytes(request.original_payment_id, "original_payment_id")
        maker = _person(request.maker, "maker", context).encode()
        if not payment_id:
            raise InvalidRequestError("payment_id: must not be zero")
        await self._barrier()
        order = propose_reversal(
            self._view, payment_id, original_id, request.amount_minor, maker, return_fee=request.return_fee
        )
        if isinstance(order, PaymentStatus):
            return pb.ProposeReversalResponse(outcome=refusal(order))
        return pb.ProposeReversalResponse(outcome=await self._pipeline.decide(order, ""))

    @leader_only
    async def DecideReversal(self, request: pb.DecideReversalRequest, context: Any) -> pb.DecideReversalResponse:
        payment_id = id_from_bytes(request.payment_id, "payment_id")
        if request.verdict not in _DONE:
            raise InvalidRequestError("verdict: must be release or refuse")
        approver = _person(request.approver, "approver", context)
        await self._barrier()
        stored, approve = self._reversals.find(payment_id), request.verdict == pb.VERDICT_RELEASE
        if approve and self._queue.state(stored) == _WAITING:
            check_not_frozen(self._view.store, self._queue.parties(stored))
        reply = await self._reversals.decide(stored, Decision(approver, role_of(context.auth_context()), approve))
        if reply is None:
            waits = Status.WAITS_FOR_ANOTHER_PERSON
            return pb.DecideReversalResponse(status=waits, status_name=status_name(waits), state=_WAITING)
        return pb.DecideReversalResponse(**self._result(stored, request.verdict, reply))

    async def _begin_page(self, requested_size: int) -> int:
        """Validate a page size, wait for the read barrier, and return the size to use."""
        size = page_size(requested_size, REVIEW_PAGE_DEFAULT, REVIEW_PAGE_MAX)
        await self._barrier()
        return size

    def _result(
        self, stored: StoredPayment | HeldChain, verdict: pb.Verdict.ValueType, reply: Records
    ) -> dict[str, Any]:
        """Return the response fields for the ledger's reply to a decision."""
        status = Status(int(reply["status"]))
        return {
            "status": status,
            "status_name": status_name(status),
            "state": _DONE[verdict] if status is Status.OK else self._queue.state(stored),
            "duplicate": bool(int(reply["flags"]) & OutcomeFlag.DUPLICATE),
            "position": int(reply["position"]),
        }


def _person(name: str, field: str, context: Any) -> str:
    """Return the caller's name from the certificate. A name given in the request must match it."""
    proven = person_of(context.auth_context())
    if proven and name not in ("", proven):
        raise InvalidRequestError(f"{field}: must be the name in the caller's certificate, {proven}, or empty")
    name = proven or name
    if not 1 <= len(name.encode()) <= ANALYST_BYTES_MAX or not name.isprintable() or not name.strip():
        raise InvalidRequestError(f"{field}: must be 1 to {ANALYST_BYTES_MAX} printable bytes")
    return name


def _comment(comment: str) -> str:
    if (size := len(comment.encode())) > REVIEW_COMMENT_BYTES_MAX:
        raise InvalidRequestError(f"comment: must be at most {REVIEW_COMMENT_BYTES_MAX} bytes, not {size}")
    return comment
