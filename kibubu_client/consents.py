"""Provides the calls with which a customer lists, approves and ends consents: mandates, account links and codes."""

from __future__ import annotations

from typing import Any

from kibubu.consents.v1 import consents_pb2, consents_pb2_grpc
from kibubu.consents.v1.consents_pb2 import PhoneConsentResponse

from kibubu_client.calls import Calls


class ConsentCalls(Calls):
    async def phone_consents(self, msisdn: str, currency: str) -> list[consents_pb2.PhoneConsent]:
        """Return this customer's pending and active consents, newest first."""
        request = consents_pb2.ListPhoneConsentsRequest(msisdn=msisdn, currency=currency)
        return list((await self._consents("ListPhoneConsents", request)).consents)

    async def approve_consent(self, request: consents_pb2.ApproveConsentRequest) -> PhoneConsentResponse:
        response: PhoneConsentResponse = await self._consents("ApproveConsent", request)
        return response

    async def end_consent(self, msisdn: str, currency: str, number: int) -> PhoneConsentResponse:
        """Decline a pending consent, or cancel an active one."""
        request = consents_pb2.EndConsentRequest(msisdn=msisdn, currency=currency, number=number)
        response: PhoneConsentResponse = await self._consents("EndConsent", request)
        return response

    async def _consents(self, method: str, request: Any) -> Any:
        return await self._leader.call(consents_pb2_grpc.ConsentsServiceStub, method, request, self._deadline_s)
