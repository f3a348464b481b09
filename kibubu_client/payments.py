"""Provides a customer's calls, such as payments, quotes and balances. Payments, quotes and languages are batched."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence

from kibubu.payments.v1 import payments_pb2

from kibubu_client.attempts import ATTEMPT_S_MIN, PAUSE_S_MAX, PAUSE_S_MIN
from kibubu_client.batching import DueBatcher
from kibubu_client.calls import Calls
from kibubu_client.channels import TlsFiles
from kibubu_client.errors import InvalidRequestError, NotAppliedError, UnknownOutcomeError

PAYMENTS_IN_CALL_MAX = 512
PAYMENT_CALLS_IN_FLIGHT_MAX = 4
READ_CALLS_IN_FLIGHT_MAX = 2  # for each kind of read
_INVALID_ARGUMENT, _DEADLINE_EXCEEDED, _RESOURCE_EXHAUSTED, _UNAVAILABLE = 3, 4, 8, 14
_SURELY_NOT = frozenset({_RESOURCE_EXHAUSTED, _UNAVAILABLE})

_Item = payments_pb2.MakePaymentsResponse.Item
_Quote = payments_pb2.QuotePaymentResponse


class PaymentCalls(Calls):
    def __init__(self, addresses: Sequence[str], tls: TlsFiles, *, deadline_s: float = 10.0) -> None:
        super().__init__(addresses, tls, deadline_s=deadline_s)
        self._payments = DueBatcher[payments_pb2.MakePaymentRequest, _Item](
            self._send_payments, weight_max=PAYMENTS_IN_CALL_MAX, in_flight_max=PAYMENT_CALLS_IN_FLIGHT_MAX
        )
        self._quotes = DueBatcher[payments_pb2.Payment, _Quote](
            self._send_quotes, weight_max=PAYMENTS_IN_CALL_MAX, in_flight_max=READ_CALLS_IN_FLIGHT_MAX
        )
        self._languages = DueBatcher[payments_pb2.GetLanguageRequest, str](
            self._send_languages, weight_max=PAYMENTS_IN_CALL_MAX, in_flight_max=READ_CALLS_IN_FLIGHT_MAX
        )
        self._batchers += [self._payments, self._quotes, self._languages]

    def pace_payments(self, interval_s: float) -> None:
        """Send payments at most once in this interval.

        Each call costs the cluster a consensus round, so a busy client trades a few milliseconds for fewer rounds. A
        payment that follows a pause is still sent at once.
        """
        self._payments.pace(interval_s)

    async def pay(self, request: payments_pb2.MakePaymentRequest) -> payments_pb2.Outcome:
        """Make one payment and return its outcome. Concurrent payments are sent in one call.

        The payment is retried with the same ID until its outcome is known or the deadline passes.
        """
        end_s = time.monotonic() + self._deadline_s
        pause_s, maybe_happened = PAUSE_S_MIN, False
        while True:
            try:
                item = await self._payments.submit(request, end_s)
                code, reason = item.error_code, item.error_message
            except (NotAppliedError, UnknownOutcomeError) as error:
                # The whole batch failed, perhaps because another payment in it had an earlier deadline than this one.
                code, reason = (
                    _DEADLINE_EXCEEDED if isinstance(error, UnknownOutcomeError) else _UNAVAILABLE,
                    str(error),
                )
            if not code:
                return item.outcome
            if code == _INVALID_ARGUMENT:
                raise InvalidRequestError(reason)
            maybe_happened |= code not in _SURELY_NOT
            if time.monotonic() + pause_s + ATTEMPT_S_MIN >= end_s:
                raise UnknownOutcomeError(reason) if maybe_happened else NotAppliedError(reason)
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_S_MAX)

    async def _send_payments(self, payments: list[payments_pb2.MakePaymentRequest], left_s: float) -> list[_Item]:
        request = payments_pb2.MakePaymentsRequest(payments=payments)
        response = await self._payment("MakePayments", request, left_s)
        return list(response.items)

    async def quote(self, payment: payments_pb2.Payment) -> _Quote:
        """Return a quote for a payment, without moving money. Concurrent quotes are sent in one call."""
        return await self._quotes.submit(payment, time.monotonic() + self._deadline_s)

    async def _send_quotes(self, payments: list[payments_pb2.Payment], left_s: float) -> list[_Quote]:
        request = payments_pb2.QuotePaymentsRequest(payments=payments)
        response = await self._payment("QuotePayments", request, left_s)
        return list(response.quotes)

    async def stop_payment(self, request: payments_pb2.StopPaymentRequest) -> payments_pb2.StopPaymentResponse:
        response: payments_pb2.StopPaymentResponse = await self._payment("StopPayment", request)
        return response

    async def stoppable(self, msisdn: str, currency: str) -> Sequence[payments_pb2.Stoppable]:
        """Return the payments that this customer can still cancel, newest first."""
        request = payments_pb2.ListStoppableRequest(msisdn=msisdn, currency=currency)
        response: payments_pb2.ListStoppableResponse = await self._payment("ListStoppable", request)
        return response.payments

    async def returnable(
        self, msisdn: str, currency: str, as_of_ns: int = 0, *, with_received: bool = False
    ) -> Sequence[payments_pb2.Returnable]:
        """Return the payments that this customer can send back or ask to reverse, newest first.

        `with_received` appends the customer's incoming payments.
        """
        request = payments_pb2.ListReturnableRequest(
            msisdn=msisdn, currency=currency, as_of_ns=as_of_ns, with_received=with_received
        )
        response: payments_pb2.ListReturnableResponse = await self._payment("ListReturnable", request)
        return response.payments

    async def check_balance(self, request: payments_pb2.CheckBalanceRequest) -> payments_pb2.CheckBalanceResponse:
        response: payments_pb2.CheckBalanceResponse = await self._payment("CheckBalance", request)
        return response

    async def change_pin(self, request: payments_pb2.ChangePinRequest) -> payments_pb2.OwnAccountResponse:
        response: payments_pb2.OwnAccountResponse = await self._payment("ChangePin", request)
        return response

    async def block_account(self, request: payments_pb2.BlockAccountRequest) -> payments_pb2.OwnAccountResponse:
        response: payments_pb2.OwnAccountResponse = await self._payment("BlockAccount", request)
        return response

    async def lookup_payment(self, payment_id: bytes, msisdn: str = "") -> payments_pb2.LookupPaymentResponse:
        response: payments_pb2.LookupPaymentResponse = await self._payment(
            "LookupPayment", payments_pb2.LookupPaymentRequest(payment_id=payment_id, msisdn=msisdn)
        )
        return response

    async def lookup_receipt(self, receipt: str, msisdn: str = "") -> payments_pb2.LookupPaymentResponse:
        response: payments_pb2.LookupPaymentResponse = await self._payment(
            "LookupPayment", payments_pb2.LookupPaymentRequest(receipt=receipt, msisdn=msisdn)
        )
        return response

    async def set_language(self, request: payments_pb2.SetLanguageRequest) -> payments_pb2.SetLanguageResponse:
        response: payments_pb2.SetLanguageResponse = await self._payment("SetLanguage", request)
        return response

    async def language(self, msisdn: str, currency: str, *, deadline_s: float) -> str:
        """Return the customer's chosen language, or "" if there is no choice or no such customer. Reads are batched."""
        request = payments_pb2.GetLanguageRequest(msisdn=msisdn, currency=currency)
        return await self._languages.submit(request, time.monotonic() + deadline_s)

    async def _send_languages(self, customers: list[payments_pb2.GetLanguageRequest], left_s: float) -> list[str]:
        request = payments_pb2.GetLanguagesRequest(customers=customers)
        response = await self._payment("GetLanguages", request, left_s)
        return [one.language for one in response.languages]
