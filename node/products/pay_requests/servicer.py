"""Implements PayRequestsService, through which merchants request payments and customers list or decline them."""

from __future__ import annotations

from functools import partial
from typing import Any

from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.payments.v1 import payments_pb2_grpc

from node.ledger.statuses import PaymentStatus, TransferCode
from node.payments.status_categories import gsma_error
from node.products.pay_requests import records
from node.products.pay_requests.orders import pin_of_merchant
from node.products.pay_requests.records import EXPIRE_S_MAX, EXPIRE_S_MIN, OPEN_REQUESTS_MAX, PayRequests, list_claim
from node.products.reversals.public import RESERVED_S
from node.service.operations.operation_limits import REQUESTS_OF_BUSINESS_MAX
from node.service.payments.history import id_of, original_of
from node.service.payments.holdings import fund_accounts
from node.service.payments.pin_orders import current_verdict
from node.service.product import NodeParts, ProductServicer
from node.service.rpc.auth import role_of
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.service.rpc.guard import leader_only

REVERSALS_SHOWN_MAX = 10


class PayRequestsServicer(ProductServicer, payments_pb2_grpc.PayRequestsServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._requests = PayRequests(self._view)

    @leader_only
    async def RequestPayment(self, request: pb.RequestPaymentRequest, context: Any) -> pb.RequestPaymentResponse:
        id_from_bytes(request.pay_request_id, "pay_request_id")
        if request.expire_s and not EXPIRE_S_MIN <= request.expire_s <= EXPIRE_S_MAX:
            raise InvalidRequestError(f"expire_s: must be {EXPIRE_S_MIN} to {EXPIRE_S_MAX}, not {request.expire_s}")
        await self._barrier()
        needs_pin = role_of(context.auth_context()) != "operator"
        new = self._requests.checked(request)
        if isinstance(new, PaymentStatus):
            return _response(new)
        refused = await self._refused_by_pin(new, request.pin) if needs_pin or request.pin else None
        return refused or await self._put(request, new)

    async def _refused_by_pin(self, new: pb.PayRequest, pin: str) -> pb.RequestPaymentResponse | None:
        """Check the merchant's PIN, and return the refusal or None.

        Customers trust the name on a request, so holding a business's phone must not be enough to send one.
        """
        order = pin_of_merchant(self._view, new)
        if isinstance(order, PaymentStatus):
            return _response(order)
        outcome = await self._parts.pipeline.decide(order, pin)
        if self._requests.find(new.pay_request_id) is None:
            outcome = current_verdict(self._view, order.signer_account, outcome)
        if outcome.status == PaymentStatus.OK:
            return None
        response = _response(PaymentStatus(outcome.status))
        response.pin_tries_left = outcome.pin_tries_left
        return response

    async def _put(self, request: pb.RequestPaymentRequest, new: pb.PayRequest) -> pb.RequestPaymentResponse:
        before = self._requests.find(request.pay_request_id)
        account = self._requests.account_of(new)
        if before is not None:
            new.ask_time_ns, new.expire_time_ns, new.number = before.ask_time_ns, before.expire_time_ns, before.number
            if before != new:
                return _response(PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT)
            state, is_open = await self._state(before), pb.PAY_REQUEST_STATE_OPEN
            if state != is_open or before in self._requests.open_of(account):
                return _response(PaymentStatus.OK, before, state=state, duplicate=True)
        if obstacle := self._obstacle(new, account):
            raise self._guard.queue_full("pay_requests", obstacle)
        commands = self._requests.commands(new, account)
        if before is not None:  # Before the rules version ATOMIC_GROUPS, a request could be stored without its list.
            del commands[0]
        self._parts.pipeline.claims.add(list_claim(account))
        try:
            applied = await self._admission.submit(commands=commands, groups=[(len(commands), 0)])
        finally:
            self._parts.pipeline.claims.discard(list_claim(account))
        if any(one.status for one in applied.commands):
            raise NotAppliedError(
                "another request to this customer was stored at the same time; retry with the same ID"
            )
        return _response(PaymentStatus.OK, new, position=applied.position)

    def _obstacle(self, new: pb.PayRequest, account: int) -> str:
        """Return why the customer's list cannot take the request now, or ""."""
        if list_claim(account) in self._parts.pipeline.claims:
            return "another request to this customer is being stored; nothing was applied, so try again"
        merchants = [self._requests.merchant_account(one) for one in self._requests.open_of(account)]
        if merchants.count(self._requests.merchant_account(new)) >= REQUESTS_OF_BUSINESS_MAX:
            return f"merchant: has {REQUESTS_OF_BUSINESS_MAX} open requests to this customer; nothing was applied"
        if len(merchants) >= OPEN_REQUESTS_MAX:
            return f"payer_msisdn: has {OPEN_REQUESTS_MAX} open requests; nothing was applied"
        return ""

    @leader_only
    async def DeclinePayRequest(self, request: pb.DeclinePayRequestRequest, context: Any) -> pb.RequestPaymentResponse:
        if not request.number:
            id_from_bytes(request.pay_request_id, "pay_request_id")
        await self._barrier()
        found = self._declined(request)
        account = self._view.parties.customer(found.currency, request.payer_msisdn) if found is not None else 0
        if found is None or account != self._requests.account_of(found):
            return _response(PaymentStatus.REQUEST_NOT_FOUND)
        state = await self._state(found)
        if state not in (pb.PAY_REQUEST_STATE_OPEN, pb.PAY_REQUEST_STATE_DECLINED):
            return _response(records.PROBLEMS[state], found, state=state)
        # A repeated decline revokes nothing, because it could otherwise restart a micro-batch without end.
        payers = {account} if state == pb.PAY_REQUEST_STATE_OPEN else set()
        (outcome,) = (await self._admission.submit(commands=[self._requests.decline(found)], revokes=payers)).commands
        self._parts.pipeline.claims.on_decided(int.from_bytes(found.pay_request_id, "big"))
        state = self._requests.state(found)  # An approval may precede the decline in the log.
        status = PaymentStatus.OK if state == pb.PAY_REQUEST_STATE_DECLINED else records.PROBLEMS[state]
        return _response(status, found, state=state, position=outcome.position)

    async def _state(self, request: pb.PayRequest) -> pb.PayRequestState.ValueType:
        """Return the request's state, which is "declined" or "expired" only if no approval can still be posted."""
        state = self._requests.state(request)
        if state not in (pb.PAY_REQUEST_STATE_DECLINED, pb.PAY_REQUEST_STATE_EXPIRED):
            return state
        if await self._parts.pipeline.wait_for_validated(self._requests.account_of(request)):
            await self._barrier()  # If this node has lost the lead, its successor may commit the approval.
            return self._requests.state(request)
        return state

    def _declined(self, request: pb.DeclinePayRequestRequest) -> pb.PayRequest | None:
        if not request.number:
            return self._requests.find(request.pay_request_id)
        account = self._view.parties.customer(request.currency, request.payer_msisdn)
        return self._requests.find(self._requests.numbered(account, request.number))

    async def GetPayRequest(self, request: pb.GetPayRequestRequest, context: Any) -> pb.RequestPaymentResponse:
        id_from_bytes(request.pay_request_id, "pay_request_id")
        await self._barrier()
        if (found := self._requests.find(request.pay_request_id)) is None:
            return _response(PaymentStatus.REQUEST_NOT_FOUND)
        return _response(PaymentStatus.OK, found, state=await self._state(found))

    async def ListWaiting(self, request: pb.ListWaitingRequest, context: Any) -> pb.ListWaitingResponse:
        """List the payment requests and reversals that await the customer. It needs no PIN, as an SMS reports each."""
        await self._barrier()
        account = self._view.parties.customer(request.currency, request.msisdn)
        if not account:
            return pb.ListWaitingResponse()
        requests = self._requests.open_of(account)
        for one in requests:
            one.merchant_name = self._requests.merchant_name(one)
        return pb.ListWaitingResponse(requests=requests, reversals=self._reversals(account))

    def _reversals(self, account: int) -> list[pb.WaitingReversal]:
        """Return the pending reversals that have reserved this customer's money, oldest first."""
        found: list[pb.WaitingReversal] = []
        reserved = partial(self._store.waiting_references, (TransferCode.REVERSAL,))
        references = [one for own in fund_accounts(self._view.store, account) for one in reserved(debit_account=own)]
        for leg in map(self._store.transfer_at, sorted(references)):
            stored = self._view.history.payment_of(leg)
            if stored is None or leg.offset != int(stored.record["first_transfer"]):
                continue
            reversal = pb.WaitingReversal(
                payment_id=id_of(stored).to_bytes(16, "big"),
                original_payment_id=original_of(self._store, stored.record["reference"]),
                amount_minor=int(stored.record["amount_minor"]),
                payer_name=self._view.parties.name_of(int(stored.record["payee_account"])),
                expire_time_ns=stored.timestamp_ns + RESERVED_S * 1_000_000_000,
            )
            found.append(reversal)
            if len(found) == REVERSALS_SHOWN_MAX:
                break
        return found


def _response(
    status: PaymentStatus, request: pb.PayRequest | None = None, *, position: int = 0,
    state: pb.PayRequestState.ValueType = pb.PAY_REQUEST_STATE_OPEN, duplicate: bool = False,
) -> pb.RequestPaymentResponse:  # fmt: skip
    error = gsma_error(status)
    return pb.RequestPaymentResponse(
        status=status, status_name=status.name.lower(), gsma_category=error.category, gsma_code=error.code,
        position=position, duplicate=duplicate, request=request,
        state=state if request is not None else pb.PAY_REQUEST_STATE_UNSPECIFIED,
    )  # fmt: skip
