"""Provides the calls with which a customer reads the terms of savings, and reads and changes their own."""

from __future__ import annotations

from typing import Any

from kibubu.savings.v1 import savings_pb2 as pb
from kibubu.savings.v1 import savings_pb2_grpc

from kibubu_client.calls import Calls


class SavingsCalls(Calls):
    async def savings_terms(self, currency: str) -> pb.GetSavingsTermsResponse:
        request = pb.GetSavingsTermsRequest(currency=currency)
        response: pb.GetSavingsTermsResponse = await self._savings("GetSavingsTerms", request)
        return response

    async def manage_savings(self, request: pb.ManageSavingsRequest) -> pb.ManageSavingsResponse:
        response: pb.ManageSavingsResponse = await self._savings("ManageSavings", request)
        return response

    async def _savings(self, method: str, request: Any) -> Any:
        return await self._leader.call(savings_pb2_grpc.SavingsServiceStub, method, request, self._deadline_s)
