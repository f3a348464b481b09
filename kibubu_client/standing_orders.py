"""Provides the calls that create, change and list standing orders."""

from __future__ import annotations

from typing import Any

from kibubu.standing_orders.v1 import standing_orders_pb2 as pb
from kibubu.standing_orders.v1.standing_orders_pb2_grpc import StandingOrdersServiceStub

from kibubu_client.calls import Calls


class StandingOrderCalls(Calls):
    async def quote_standing_order(self, request: pb.QuoteStandingOrderRequest) -> pb.StandingOrderResponse:
        response: pb.StandingOrderResponse = await self._standing_orders("QuoteStandingOrder", request)
        return response

    async def create_standing_order(self, request: pb.CreateStandingOrderRequest) -> pb.StandingOrderResponse:
        response: pb.StandingOrderResponse = await self._standing_orders("CreateStandingOrder", request)
        return response

    async def change_standing_order(self, request: pb.ChangeStandingOrderRequest) -> pb.StandingOrderResponse:
        """Approve, resume, pause or cancel an order."""
        response: pb.StandingOrderResponse = await self._standing_orders("ChangeStandingOrder", request)
        return response

    async def standing_orders(self, request: pb.ListStandingOrdersRequest) -> pb.ListStandingOrdersResponse:
        response: pb.ListStandingOrdersResponse = await self._standing_orders("ListStandingOrders", request)
        return response

    async def _standing_orders(self, method: str, request: Any) -> Any:
        return await self._leader.call(StandingOrdersServiceStub, method, request, self._deadline_s)
