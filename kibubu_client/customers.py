"""Provides the calls that register customers and set PINs.

A successful identity check returns a permit, and each permit allows one PIN to be set.
"""

from __future__ import annotations

from typing import Any

from kibubu.customers.v1 import customers_pb2, customers_pb2_grpc
from kibubu.customers.v1.customers_pb2 import CustomerResponse

from kibubu_client.calls import Calls


class CustomerCalls(Calls):
    async def standing(self, msisdn: str, currency: str) -> customers_pb2.Standing:
        request = customers_pb2.GetStandingRequest(msisdn=msisdn, currency=currency)
        response: customers_pb2.Standing = await self._customers("GetStanding", request)
        return response

    async def register(self, request: customers_pb2.RegisterRequest) -> CustomerResponse:
        response: CustomerResponse = await self._customers("Register", request)
        return response

    async def check_pin(self, request: customers_pb2.CheckPinRequest) -> CustomerResponse:
        response: CustomerResponse = await self._customers("CheckPin", request)
        return response

    async def check_id_number(self, request: customers_pb2.CheckIdNumberRequest) -> CustomerResponse:
        response: CustomerResponse = await self._customers("CheckIdNumber", request)
        return response

    async def set_pin(self, request: customers_pb2.SetPinRequest) -> CustomerResponse:
        response: CustomerResponse = await self._customers("SetPin", request)
        return response

    async def cancel_registration_or_reset(self, request: customers_pb2.CancelRequest) -> CustomerResponse:
        response: CustomerResponse = await self._customers("Cancel", request)
        return response

    async def record_id(self, request: customers_pb2.RecordIdRequest) -> CustomerResponse:
        response: CustomerResponse = await self._customers("RecordId", request)
        return response

    async def registration(
        self, request: customers_pb2.GetRegistrationRequest
    ) -> customers_pb2.GetRegistrationResponse:
        response: customers_pb2.GetRegistrationResponse = await self._customers("GetRegistration", request)
        return response

    async def _customers(self, method: str, request: Any) -> Any:
        return await self._leader.call(customers_pb2_grpc.CustomersServiceStub, method, request, self._deadline_s)
