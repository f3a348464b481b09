"""ReviewService: an analyst releases or refuses what the fraud check has held; the verdict goes through the log."""

from __future__ import annotations

import asyncio
from typing import Any

from kibubu.review.v1 import review_pb2, review_pb2_grpc

from node.ledger import layout
from node.ledger.records import OutcomeFlag, TransferFlag
from node.ledger.statuses import PaymentStatus, Status, TransferCode
from node.service.approvals.allowances import REVERSAL, Allowances
from node.service.limits import ANALYST_BYTES_MAX, REVIEW_COMMENT_BYTES_MAX, REVIEW_PAGE_DEFAULT, REVIEW_PAGE_MAX
from node.service.payments.history import id_of, receipt_text
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.stages.outcome import refusal
from node.service.payments.view import LedgerView
from node.service.products.fraud_review.labels import Labels
from node.service.products.fraud_review.opinions import REFUSE, RELEASE, Opinion
from node.service.products.fraud_review.queue import ReviewQueue, maker_of
from node.service.products.fraud_review.verdicts import Verdicts
from node.service.products.reversals.orders import propose_reversal
from node.service.records.puts import Puts
from node.service.rpc.admission import Admission
from node.service.rpc.auth import is_same_person, person_of, role_of
from node.service.rpc.codec import id_from_bytes, page_size, status_name
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.guard import Guard
from node.service.rpc.read_barrier import ReadBarrier
from node.service.rpc.roles import STAFF
from node.storage.books.held_chains import HeldChain
from node.storage.books.ledger_store import StoredPayment

FIRST_APPROVAL = "reversal_approval"  # a document without a body, whose key is the reversal's id
_DONE = {
    review_pb2.VERDICT_RELEASE: review_pb2.REVIEW_STATE_RELEASED,
    review_pb2.VERDICT_REFUSE: review_pb2.REVIEW_STATE_REFUSED,
}
_VERDICTS = {review_pb2.VERDICT_RELEASE: RELEASE, review_pb2.VERDICT_REFUSE: REFUSE}


class ReviewServicer(review_pb2_grpc.ReviewServiceServicer):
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
        self._labels = labels
        self._verdicts = verdicts
        self._view = view
        self._pipeline = pipeline
        self._admission = admission
        self._barrier = barrier
        self._guard = guard
        self._allowances = Allowances(view.store, admission, view.time_ns)

    async def ListHeldPayments(  # noqa: N802
        self, request: review_pb2.ListHeldPaymentsRequest, context: Any
    ) -> review_pb2.ListHeldPaymentsResponse:
        async with self._guard.call("ListHeldPayments", context):
            size = page_size(request.page_size, REVIEW_PAGE_DEFAULT, REVIEW_PAGE_MAX)
            await self._barrier()
            payments, total = self._queue.waiting(size)
            return review_pb2.ListHeldPaymentsResponse(payments=payments, waiting_total=total)

    async def GetHeldPayment(  # noqa: N802
        self, request: review_pb2.GetHeldPaymentRequest, context: Any
    ) -> review_pb2.GetHeldPaymentResponse:
        async with self._guard.call("GetHeldPayment", context):
            payment_id = id_from_bytes(request.payment_id, "payment_id")
            await self._barrier()
            stored = self._queue.held(payment_id)
            if stored is None:
                return review_pb2.GetHeldPaymentResponse(found=False)
            payer, payee = self._queue.parties(stored)
            return review_pb2.GetHeldPaymentResponse(
                found=True,
                payment=self._queue.describe(stored),
                payer_history=self._queue.history(payer),
                payee_history=self._queue.history(payee),
                links=self._queue.links(stored),
            )

    async def DecideHeldPayment(  # noqa: N802
        self, request: review_pb2.DecideHeldPaymentRequest, context: Any
    ) -> review_pb2.DecideHeldPaymentResponse:
        async with self._guard.call("DecideHeldPayment", context, leader_only=True):
            payment_id = id_from_bytes(request.payment_id, "payment_id")
            if request.verdict not in _DONE:
                raise InvalidRequestError("verdict: must be release or refuse")
            analyst = _person(request.analyst, "analyst", context).decode()
            await self._barrier()
            stored = self._queue.held(payment_id)
            if stored is None:
                raise InvalidRequestError("payment_id: no held payment has this id")
            # Any member of a chain leads here, and opinions are counted of the whole; of a payment that was challenged,
            # what became of the answer is held.
            payment_id = stored.ids[0] if isinstance(stored, HeldChain) else id_of(stored)
            waits = self._queue.state(stored) == review_pb2.REVIEW_STATE_WAITING
            opinion = Opinion(analyst, _VERDICTS[request.verdict], _comment(request.comment))
            decided = await self._verdicts.decide(stored, payment_id, opinion, waits=waits)
            if decided.reply is None:
                return review_pb2.DecideHeldPaymentResponse(
                    status_name=status_name(Status.OK),
                    state=review_pb2.REVIEW_STATE_WAITING,
                    analysts_missing=decided.missing,
                )
            first = decided.reply
            status = Status(int(first["status"]))
            return review_pb2.DecideHeldPaymentResponse(
                status=status,
                status_name=status_name(status),
                state=_DONE[request.verdict] if status is Status.OK else self._queue.state(stored),
                duplicate=bool(int(first["flags"]) & OutcomeFlag.DUPLICATE),
                position=int(first["position"]),
            )

    async def ListLabels(  # noqa: N802
        self, request: review_pb2.ListLabelsRequest, context: Any
    ) -> review_pb2.ListLabelsResponse:
        async with self._guard.call("ListLabels", context):
            size = page_size(request.page_size, REVIEW_PAGE_DEFAULT, REVIEW_PAGE_MAX)
            await self._barrier()
            try:
                labels, token = self._labels.page(request.page_token, size, request.until_ns)
            except ValueError as error:
                raise InvalidRequestError(str(error)) from error
            return review_pb2.ListLabelsResponse(labels=labels, next_page_token=token)

    async def ListReversals(  # noqa: N802
        self, request: review_pb2.ListReversalsRequest, context: Any
    ) -> review_pb2.ListReversalsResponse:
        async with self._guard.call("ListReversals", context):
            size = page_size(request.page_size, REVIEW_PAGE_DEFAULT, REVIEW_PAGE_MAX)
            await self._barrier()
            only = id_from_bytes(request.payment_id, "payment_id") if request.payment_id else 0
            reversals, total = await asyncio.to_thread(self._queue.reversals, size, only)
            return review_pb2.ListReversalsResponse(reversals=reversals, waiting_total=total)

    async def ProposeReversal(  # noqa: N802
        self, request: review_pb2.ProposeReversalRequest, context: Any
    ) -> review_pb2.ProposeReversalResponse:
        async with self._guard.call("ProposeReversal", context, leader_only=True):
            payment_id = id_from_bytes(request.payment_id, "payment_id")
            original_id = id_from_bytes(request.original_payment_id, "original_payment_id")
            maker = _person(request.maker, "maker", context)
            if not payment_id:
                raise InvalidRequestError("payment_id: must not be zero")
            order = propose_reversal(
                self._view, payment_id, original_id, request.amount_minor, maker, return_fee=request.return_fee
            )
            if isinstance(order, PaymentStatus):
                return review_pb2.ProposeReversalResponse(outcome=refusal(order))
            return review_pb2.ProposeReversalResponse(outcome=await self._pipeline.decide(order, ""))

    async def DecideReversal(  # noqa: N802
        self, request: review_pb2.DecideReversalRequest, context: Any
    ) -> review_pb2.DecideReversalResponse:
        async with self._guard.call("DecideReversal", context, leader_only=True):
            payment_id = id_from_bytes(request.payment_id, "payment_id")
            if request.verdict not in _DONE:
                raise InvalidRequestError("verdict: must be release or refuse")
            approver = _person(request.approver, "approver", context)
            await self._barrier()
            stored = self._queue.reversal(payment_id) or self._reversal_of(payment_id)
            if stored is None:
                raise InvalidRequestError(
                    "payment_id: no reversal that reserved money has this id, or is of this payment"
                )
            release = request.verdict == review_pb2.VERDICT_RELEASE
            is_maker = is_same_person(approver.decode(), maker_of(stored).decode(errors="replace"))
            if is_maker and not (release and await self._may_reverse_alone(stored, context)):
                raise InvalidRequestError("approver: must not be who proposed the reversal")
            if release and not maker_of(stored) and not await self._is_seconded(stored, context):
                waits = Status.WAITS_FOR_ANOTHER_PERSON
                return review_pb2.DecideReversalResponse(
                    status=waits, status_name=status_name(waits), state=review_pb2.REVIEW_STATE_WAITING
                )
            end = TransferFlag.POST if release else TransferFlag.VOID
            narrative = (b"approve:" if release else b"refuse:") + approver
            packed = self._view.past.pack_end(stored, narrative, end, TransferCode.REVERSAL_END)
            first = (await self._verdicts.end(packed))[0]
            status = Status(int(first["status"]))
            return review_pb2.DecideReversalResponse(
                status=status,
                status_name=status_name(status),
                state=_DONE[request.verdict] if status is Status.OK else self._queue.state(stored),
                duplicate=bool(int(first["flags"]) & OutcomeFlag.DUPLICATE),
                position=int(first["position"]),
            )

    async def _may_reverse_alone(self, stored: StoredPayment, context: Any) -> bool:
        if (state := self._queue.state(stored)) != review_pb2.REVIEW_STATE_WAITING:
            # Nothing moves any more, so no allowance is used; a retry hears its outcome on any later day.
            return state == review_pb2.REVIEW_STATE_RELEASED and role_of(context.auth_context()) in STAFF
        ledger = int(stored.record["ledger"])
        if (stored.transfers["ledger"] != ledger).any():  # an allowance is in one currency, so this needs two people
            return False
        amount_minor = int(stored.transfers["amount_minor"].sum())
        use_id = id_of(stored).to_bytes(16, "big")
        return await self._allowances.take(context.auth_context(), REVERSAL, ledger, amount_minor, use_id)

    async def _is_seconded(self, stored: StoredPayment, context: Any) -> bool:
        """Of a reversal that the payer asked for. The payer is no second person, since it may be the approver's own
        phone: beyond the allowance the first of the staff who approves is noted, and another one releases it."""
        shown, key = context.auth_context(), f"{id_of(stored):032x}"
        if role_of(shown) not in STAFF or self._queue.state(stored) != review_pb2.REVIEW_STATE_WAITING:
            return True
        store, person = self._view.store, person_of(shown)
        first = store.document(FIRST_APPROVAL, key)
        if first is not None and not is_same_person(person, first.author):
            return True
        if await self._may_reverse_alone(stored, context):
            return True
        if first is None:
            puts = Puts(person, self._view.time_ns())
            puts.add(FIRST_APPROVAL, key, b"", 0)
            await self._admission.submit(commands=puts.commands)
            first = store.document(FIRST_APPROVAL, key)  # of two at once, it is the other one's
        return first is not None and not is_same_person(person, first.author)

    def _reversal_of(self, original_id: int) -> StoredPayment | None:
        """The one that waits; where none does the last, so that a retry hears how it was decided."""
        past = self._view.past
        original = past.payment(original_id)
        if original is None:
            return None
        reserved = [one for one in past.reversals_of(past.paid_out(original)) if past.end(one)]
        waiting = [one for one in reserved if past.end(one) == layout.ACTIVE]
        if len(waiting) > 1:
            receipts = ", ".join(receipt_text(self._view.store, one) for one in waiting)
            raise InvalidRequestError(f"payment_id: several reversals of this payment wait; name one of {receipts}")
        return (waiting or reserved)[-1] if reserved else None


def _person(name: str, field: str, context: Any) -> bytes:
    """Who calls, as the certificate proves it; a name that is given besides must be the same."""
    proven = person_of(context.auth_context())
    if proven and name not in ("", proven):
        raise InvalidRequestError(f"{field}: must be the name in the caller's certificate, {proven}, or empty")
    return _name(proven or name, field)


def _name(name: str, field: str) -> bytes:
    raw = name.encode()
    if not 1 <= len(raw) <= ANALYST_BYTES_MAX or not name.isprintable() or not name.strip():
        raise InvalidRequestError(f"{field}: must be 1 to {ANALYST_BYTES_MAX} printable bytes")
    return raw


def _comment(comment: str) -> str:
    if len(comment.encode()) > REVIEW_COMMENT_BYTES_MAX:
        raise InvalidRequestError(f"comment: at most {REVIEW_COMMENT_BYTES_MAX} bytes, is {len(comment.encode())}")
    return comment
