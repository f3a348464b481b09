"""Provides the USSD menu's calls around a payment, such as profiles, frequent payees and number look-ups."""

from __future__ import annotations

import time
from collections.abc import Sequence

from kibubu.payments.v1 import payments_pb2 as p

from kibubu_client.batching import DueBatcher
from kibubu_client.calls import Calls
from kibubu_client.channels import TlsFiles
from kibubu_client.errors import NotAppliedError
from kibubu_client.payments import PAYMENTS_IN_CALL_MAX, READ_CALLS_IN_FLIGHT_MAX

HABITS_IN_CALL_MAX = 64


class HabitCalls(Calls):
    """The client's calls for customer profiles and payment habits.

    Concurrent reads are batched. A node of a release without these calls causes an InvalidRequestError.
    """

    def __init__(self, addresses: Sequence[str], tls: TlsFiles, *, deadline_s: float = 10.0) -> None:
        super().__init__(addresses, tls, deadline_s=deadline_s)
        self._profiles = DueBatcher[p.Phone, p.Profile](
            self._send_profiles, weight_max=PAYMENTS_IN_CALL_MAX, in_flight_max=READ_CALLS_IN_FLIGHT_MAX
        )
        self._habits = DueBatcher[p.HabitsQuery, p.Habits](
            self._send_habits, weight_max=HABITS_IN_CALL_MAX, in_flight_max=READ_CALLS_IN_FLIGHT_MAX
        )
        self._numbers = DueBatcher[p.TypedNumber, p.NumberIdentity](
            self._send_numbers, weight_max=PAYMENTS_IN_CALL_MAX, in_flight_max=READ_CALLS_IN_FLIGHT_MAX
        )
        self._batchers += [self._profiles, self._habits, self._numbers]

    async def profile(self, msisdn: str, currency: str, *, deadline_s: float | None = None) -> p.Profile:
        end_s = time.monotonic() + (self._deadline_s if deadline_s is None else deadline_s)
        return await self._profiles.submit(p.Phone(msisdn=msisdn, currency=currency), end_s)

    async def _send_profiles(self, phones: list[p.Phone], left_s: float) -> list[p.Profile]:
        return list((await self._payment("GetProfiles", p.GetProfilesRequest(phones=phones), left_s)).profiles)

    async def habits(self, msisdn: str, currency: str, as_of_ns: int = 0, *, only: int = 0) -> p.Habits:
        query = p.HabitsQuery(msisdn=msisdn, currency=currency, as_of_ns=as_of_ns, only=p.PaymentKind.ValueType(only))
        habits = await self._habits.submit(query, time.monotonic() + self._deadline_s)
        if habits.is_busy:
            raise NotAppliedError("the leader is busy with payments; nothing was read")
        return habits

    async def _send_habits(self, queries: list[p.HabitsQuery], left_s: float) -> list[p.Habits]:
        return list((await self._payment("GetHabits", p.GetHabitsRequest(queries=queries), left_s)).habits)

    async def identify(self, number: str, currency: str) -> p.NumberIdentity:
        typed = p.TypedNumber(number=number, currency=currency)
        return await self._numbers.submit(typed, time.monotonic() + self._deadline_s)

    async def _send_numbers(self, numbers: list[p.TypedNumber], left_s: float) -> list[p.NumberIdentity]:
        response = await self._payment("IdentifyNumbers", p.IdentifyNumbersRequest(numbers=numbers), left_s)
        return list(response.identities)

    async def forget_biller(self, request: p.ForgetBillerRequest) -> p.OwnAccountResponse:
        response: p.OwnAccountResponse = await self._payment("ForgetBiller", request)
        return response

    async def dispute_reversal(self, request: p.DisputeReversalRequest) -> p.DisputeReversalResponse:
        response: p.DisputeReversalResponse = await self._payment("DisputeReversal", request)
        return response

    async def check_identity(self, request: p.CheckIdentityRequest) -> p.CheckIdentityResponse:
        """Check a customer's identity document as an agent, after a withdrawal was refused with `id_check_needed`."""
        response: p.CheckIdentityResponse = await self._payment("CheckIdentity", request)
        return response

    async def manage_own_limit(self, request: p.ManageOwnLimitRequest) -> p.ManageOwnLimitResponse:
        """Return a customer's own limit, after changing it if the request has `limit_minor`."""
        response: p.ManageOwnLimitResponse = await self._payment("ManageOwnLimit", request)
        return response

    async def set_repeat_rule(self, request: p.SetRepeatRuleRequest) -> p.OwnAccountResponse:
        response: p.OwnAccountResponse = await self._payment("SetRepeatRule", request)
        return response
