"""Provides the calls for payments, and those around a payment, such as quotes, balances, profiles and habits.

In a payment request, a merchant asks a customer to pay and the customer decides. Concurrent payments and reads are
batched. A node of a release without a call causes an InvalidRequestError.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from typing import Any

from google.protobuf.message import Message
from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.payments.v1.payments_pb2_grpc import PaymentsServiceStub

from kibubu_client.attempts import ATTEMPT_S_MIN, PAUSE_S_MAX, PAUSE_S_MIN
from kibubu_client.calls import Calls, rpc
from kibubu_client.channels import TlsFiles
from kibubu_client.errors import InvalidRequestError, NotAppliedError, UnknownOutcomeError

PAYMENTS_IN_CALL_MAX = 512
HABITS_IN_CALL_MAX = 64
PAYMENT_CALLS_IN_FLIGHT_MAX = 4
INTERVAL_ROUND_TRIPS = 3  # the interval between calls for payments, within the bounds of `pace_payments`
PAYMENTS_GATHERED_MAX = 96  # At about this size, the payments cost the nodes as much as the call's overhead.
READ_CALLS_IN_FLIGHT_MAX = 2  # for each kind of read
_INVALID_ARGUMENT, _DEADLINE_EXCEEDED, _RESOURCE_EXHAUSTED, _UNAVAILABLE = 3, 4, 8, 14
_SURELY_NOT = frozenset({_RESOURCE_EXHAUSTED, _UNAVAILABLE})

_Item = pb.MakePaymentsResponse.Item
_Quote = pb.QuotePaymentResponse


class PaymentCalls(Calls):
    stop_payment = rpc(pb.StopPaymentRequest, pb.StopPaymentResponse)
    check_balance = rpc(pb.CheckBalanceRequest, pb.CheckBalanceResponse)
    change_pin = rpc(pb.ChangePinRequest, pb.OwnAccountResponse)
    block_account = rpc(pb.BlockAccountRequest, pb.OwnAccountResponse)
    set_language = rpc(pb.SetLanguageRequest, pb.SetLanguageResponse)
    forget_biller = rpc(pb.ForgetBillerRequest, pb.OwnAccountResponse)
    dispute_reversal = rpc(pb.DisputeReversalRequest, pb.DisputeReversalResponse)
    set_repeat_rule = rpc(pb.SetRepeatRuleRequest, pb.OwnAccountResponse)

    def __init__(self, addresses: Sequence[str], tls: TlsFiles, *, deadline_s: float = 10.0) -> None:
        super().__init__(addresses, tls, deadline_s=deadline_s)
        self._payments = self._batcher(self._send_payments, PAYMENTS_IN_CALL_MAX, PAYMENT_CALLS_IN_FLIGHT_MAX)
        self._payments.gather_at_most(PAYMENTS_GATHERED_MAX)
        self._intervals_s = 0.0, 0.0
        self._quotes = self._batcher(self._send_quotes, PAYMENTS_IN_CALL_MAX, READ_CALLS_IN_FLIGHT_MAX)
        self._languages = self._batcher(self._send_languages, PAYMENTS_IN_CALL_MAX, READ_CALLS_IN_FLIGHT_MAX)
        self._profiles = self._batcher(self._send_profiles, PAYMENTS_IN_CALL_MAX, READ_CALLS_IN_FLIGHT_MAX)
        self._habits = self._batcher(self._send_habits, HABITS_IN_CALL_MAX, READ_CALLS_IN_FLIGHT_MAX)
        self._numbers = self._batcher(self._send_numbers, PAYMENTS_IN_CALL_MAX, READ_CALLS_IN_FLIGHT_MAX)

    def pace_payments(self, interval_s: float, *, interval_s_max: float = 0.0) -> None:
        """Send payments at most once in this interval, which grows up to `interval_s_max` while responses are slow.

        Each call costs the cluster a consensus round, so a busy client trades latency for fewer rounds. A payment that
        follows a pause is still sent at once, and so are PAYMENTS_GATHERED_MAX payments that are waiting.
        """
        self._intervals_s = interval_s, interval_s_max
        self._payments.pace(interval_s)

    async def pay(self, request: pb.MakePaymentRequest) -> pb.Outcome:
        """Make one payment and return its outcome. Concurrent payments are sent in one call.

        The payment is retried with the same ID until its outcome is known or the deadline passes.
        """
        end_s = time.monotonic() + self._deadline_s
        pause_s, maybe_happened = PAUSE_S_MIN, False
        while True:
            try:
                item = await self._payments.submit(request, end_s)
                if not (code := item.error_code):
                    return item.outcome
                reason = item.error_message
            except (NotAppliedError, UnknownOutcomeError) as error:
                # The whole batch failed, perhaps because another payment in it had an earlier deadline than this one.
                code = _DEADLINE_EXCEEDED if isinstance(error, UnknownOutcomeError) else _UNAVAILABLE
                reason = str(error)
            if code == _INVALID_ARGUMENT:
                raise InvalidRequestError(reason)
            maybe_happened |= code not in _SURELY_NOT
            if time.monotonic() + pause_s + ATTEMPT_S_MIN >= end_s:
                raise UnknownOutcomeError(reason) if maybe_happened else NotAppliedError(reason)
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_S_MAX)

    async def _send_payments(self, payments: list[pb.MakePaymentRequest], left_s: float) -> list[_Item]:
        began_s = time.monotonic()
        response = await self._payment("MakePayments", pb.MakePaymentsRequest(payments=payments), left_s)
        shortest_s, longest_s = self._intervals_s
        self._payments.pace(max(shortest_s, min(INTERVAL_ROUND_TRIPS * (time.monotonic() - began_s), longest_s)))
        return list(response.items)

    async def _payment(self, method: str, request: Message, deadline_s: float | None = None) -> Any:
        left_s = self._deadline_s if deadline_s is None else deadline_s
        return await self._leader.call(PaymentsServiceStub, method, request, left_s)

    async def quote(self, payment: pb.Payment) -> _Quote:
        """Return a quote for a payment, without moving money. Concurrent quotes are sent in one call."""
        return await self._quotes.submit(payment, time.monotonic() + self._deadline_s)

    async def _send_quotes(self, payments: list[pb.Payment], left_s: float) -> list[_Quote]:
        response = await self._call(pb.QuotePaymentsRequest(payments=payments), pb.QuotePaymentsResponse, left_s)
        return list(response.quotes)

    async def stoppable(self, msisdn: str, currency: str) -> Sequence[pb.Stoppable]:
        """Return the payments that this customer can still cancel, newest first."""
        request = pb.ListStoppableRequest(msisdn=msisdn, currency=currency)
        return (await self._call(request, pb.ListStoppableResponse)).payments

    async def returnable(
        self, msisdn: str, currency: str, as_of_ns: int = 0, *, with_received: bool = False
    ) -> Sequence[pb.Returnable]:
        """Return the payments that this customer can send back or ask to reverse, newest first.

        `with_received` appends the customer's incoming payments.
        """
        request = pb.ListReturnableRequest(
            msisdn=msisdn, currency=currency, as_of_ns=as_of_ns, with_received=with_received
        )
        return (await self._call(request, pb.ListReturnableResponse)).payments

    async def lookup_payment(self, payment_id: bytes, msisdn: str = "") -> pb.LookupPaymentResponse:
        request = pb.LookupPaymentRequest(payment_id=payment_id, msisdn=msisdn)
        return await self._call(request, pb.LookupPaymentResponse)

    async def lookup_receipt(self, receipt: str, msisdn: str = "") -> pb.LookupPaymentResponse:
        request = pb.LookupPaymentRequest(receipt=receipt, msisdn=msisdn)
        return await self._call(request, pb.LookupPaymentResponse)

    async def language(self, msisdn: str, currency: str, *, deadline_s: float) -> str:
        """Return the customer's chosen language, or "" if there is no choice or no such customer. Reads are batched."""
        request = pb.GetLanguageRequest(msisdn=msisdn, currency=currency)
        return await self._languages.submit(request, time.monotonic() + deadline_s)

    async def _send_languages(self, customers: list[pb.GetLanguageRequest], left_s: float) -> list[str]:
        response = await self._call(pb.GetLanguagesRequest(customers=customers), pb.GetLanguagesResponse, left_s)
        return [one.language for one in response.languages]

    async def profile(self, msisdn: str, currency: str, *, deadline_s: float | None = None) -> pb.Profile:
        end_s = time.monotonic() + (self._deadline_s if deadline_s is None else deadline_s)
        return await self._profiles.submit(pb.Phone(msisdn=msisdn, currency=currency), end_s)

    async def _send_profiles(self, phones: list[pb.Phone], left_s: float) -> list[pb.Profile]:
        return list((await self._call(pb.GetProfilesRequest(phones=phones), pb.GetProfilesResponse, left_s)).profiles)

    async def habits(self, msisdn: str, currency: str, as_of_ns: int = 0, *, only: int = 0) -> pb.Habits:
        query = pb.HabitsQuery(msisdn=msisdn, currency=currency, as_of_ns=as_of_ns, only=pb.PaymentKind.ValueType(only))
        habits = await self._habits.submit(query, time.monotonic() + self._deadline_s)
        if habits.is_busy:
            raise NotAppliedError("the leader is busy with payments; nothing was read")
        return habits

    async def _send_habits(self, queries: list[pb.HabitsQuery], left_s: float) -> list[pb.Habits]:
        return list((await self._call(pb.GetHabitsRequest(queries=queries), pb.GetHabitsResponse, left_s)).habits)

    async def identify(self, number: str, currency: str) -> pb.NumberIdentity:
        typed = pb.TypedNumber(number=number, currency=currency)
        return await self._numbers.submit(typed, time.monotonic() + self._deadline_s)

    async def _send_numbers(self, numbers: list[pb.TypedNumber], left_s: float) -> list[pb.NumberIdentity]:
        response = await self._call(pb.IdentifyNumbersRequest(numbers=numbers), pb.IdentifyNumbersResponse, left_s)
        return list(response.identities)

    async def check_identity(self, request: pb.CheckIdentityRequest) -> pb.CheckIdentityResponse:
        """Check a customer's identity document as an agent, after a withdrawal was refused with `id_check_needed`."""
        return await self._call(request, pb.CheckIdentityResponse)

    async def manage_own_limit(self, request: pb.ManageOwnLimitRequest) -> pb.ManageOwnLimitResponse:
        """Return a customer's own limit, after changing it if the request has `limit_minor`."""
        return await self._call(request, pb.ManageOwnLimitResponse)

    async def request_payment(self, request: pb.RequestPaymentRequest) -> pb.RequestPaymentResponse:
        """Ask a customer to pay a merchant. Repeating the call with the same ID creates no second request.

        The customer accepts by making a payment of kind PAYMENT_KIND_PAY_REQUEST.
        """
        return await self._call(request, pb.RequestPaymentResponse)

    async def decline_pay_request(
        self, pay_request_id: bytes, msisdn: str, *, number: int = 0, currency: str = ""
    ) -> pb.RequestPaymentResponse:
        """Decline a payment request, given either its ID, or its per-customer `number` and the currency."""
        request = pb.DeclinePayRequestRequest(
            pay_request_id=pay_request_id, payer_msisdn=msisdn, number=number, currency=currency
        )
        return await self._call(request, pb.RequestPaymentResponse)

    async def pay_request(self, pay_request_id: bytes) -> pb.RequestPaymentResponse:
        request = pb.GetPayRequestRequest(pay_request_id=pay_request_id)
        return await self._call(request, pb.RequestPaymentResponse)

    async def waiting(self, msisdn: str, currency: str) -> pb.ListWaitingResponse:
        """Return the payment requests and reserved reversals that await this customer's decision."""
        request = pb.ListWaitingRequest(msisdn=msisdn, currency=currency)
        return await self._call(request, pb.ListWaitingResponse)
