"""Provides the calls with which a customer manages an overdraft, and a lender sets limits and reads its report."""

from __future__ import annotations

from typing import Any

from kibubu.overdraft.v1 import overdraft_pb2 as pb
from kibubu.overdraft.v1 import overdraft_pb2_grpc

from kibubu_client.calls import Calls


class OverdraftCalls(Calls):
    async def manage_overdraft(self, request: pb.ManageOverdraftRequest) -> pb.ManageOverdraftResponse:
        response: pb.ManageOverdraftResponse = await self._overdraft("ManageOverdraft", request)
        return response

    async def set_overdraft_limits(self, request: pb.SetOverdraftLimitsRequest) -> pb.SetOverdraftLimitsResponse:
        response: pb.SetOverdraftLimitsResponse = await self._overdraft("SetOverdraftLimits", request)
        return response

    async def overdrafts(self, request: pb.ListOverdraftsRequest) -> pb.ListOverdraftsResponse:
        response: pb.ListOverdraftsResponse = await self._overdraft("ListOverdrafts", request)
        return response

    async def _overdraft(self, method: str, request: Any) -> Any:
        return await self._leader.call(overdraft_pb2_grpc.OverdraftServiceStub, method, request, self._deadline_s)
