"""Provides the calls for payment requests, in which a merchant asks a customer to pay and the customer decides."""

from __future__ import annotations

from kibubu.payments.v1 import payments_pb2

from kibubu_client.calls import Calls


class PayRequestCalls(Calls):
    async def request_payment(self, request: payments_pb2.RequestPaymentRequest) -> payments_pb2.RequestPaymentResponse:
        """Ask a customer to pay a merchant. Repeating the call with the same ID creates no second request.

        The customer accepts by making a payment of kind PAYMENT_KIND_PAY_REQUEST.
        """
        response: payments_pb2.RequestPaymentResponse = await self._pay_request("RequestPayment", request)
        return response

    async def decline_pay_request(
        self, pay_request_id: bytes, msisdn: str, *, number: int = 0, currency: str = ""
    ) -> payments_pb2.RequestPaymentResponse:
        """Decline a payment request, given either its ID, or its per-customer `number` and the currency."""
        request = payments_pb2.DeclinePayRequestRequest(
            pay_request_id=pay_request_id, payer_msisdn=msisdn, number=number, currency=currency
        )
        response: payments_pb2.RequestPaymentResponse = await self._pay_request("DeclinePayRequest", request)
        return response

    async def pay_request(self, pay_request_id: bytes) -> payments_pb2.RequestPaymentResponse:
        request = payments_pb2.GetPayRequestRequest(pay_request_id=pay_request_id)
        response: payments_pb2.RequestPaymentResponse = await self._pay_request("GetPayRequest", request)
        return response

    async def waiting(self, msisdn: str, currency: str) -> payments_pb2.ListWaitingResponse:
        """Return the payment requests and reserved reversals that await this customer's decision."""
        request = payments_pb2.ListWaitingRequest(msisdn=msisdn, currency=currency)
        response: payments_pb2.ListWaitingResponse = await self._pay_request("ListWaiting", request)
        return response
