"""Implements CourierService, through which API edges claim due callbacks and report their delivery attempts."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from kibubu.business.v1 import callbacks_pb2 as pb
from kibubu.business.v1 import callbacks_pb2_grpc

from node.outputs.callbacks.dispatch import CallbackContext, Dispatcher
from node.outputs.callbacks.limits import CLAIM_WAIT_S
from node.outputs.callbacks.validations import Validations
from node.service.api_keys.limits import BUSINESS_FORM
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.service.rpc.guard import Guard


class CourierServicer(callbacks_pb2_grpc.CourierServiceServicer):
    def __init__(
        self, shared: CallbackContext, guard: Guard, dispatch: Callable[[], Dispatcher], validations: Validations
    ) -> None:
        self._shared, self._guard, self._dispatch, self._validations = shared, guard, dispatch, validations

    async def ClaimParcels(self, request: pb.ClaimParcelsRequest, context: Any) -> pb.ClaimParcelsResponse:
        async with self._guard.call("ClaimParcels", context, leader_only=True):
            self._shared.metrics.claims.inc()
            with suppress(TimeoutError):
                async with asyncio.timeout(CLAIM_WAIT_S):
                    while not (parcels := self._parcels(request)):
                        self._shared.has_news.clear()
                        await self._shared.has_news.wait()
            return pb.ClaimParcelsResponse(parcels=parcels)

    def _parcels(self, request: pb.ClaimParcelsRequest) -> list[pb.Parcel]:
        self._guard.check_leader()
        deliveries = []
        with suppress(NotAppliedError):  # Payments are validated even while the dispatcher restarts.
            deliveries = self._dispatch().parcels(request.room, request.room_for_slow)
        return self._validations.parcels() + deliveries

    async def ReportAttempts(self, request: pb.ReportAttemptsRequest, context: Any) -> pb.ReportAttemptsResponse:
        async with self._guard.call("ReportAttempts", context, leader_only=True):
            if not all(BUSINESS_FORM.fullmatch(report.ticket.business) for report in request.reports):
                raise InvalidRequestError("ticket: must be the ticket of a parcel that ClaimParcels returned")
            for report in (one for one in request.reports if one.ticket.validation_id):
                self._validations.report(report)
            if deliveries := [one for one in request.reports if not one.ticket.validation_id]:
                dispatch = self._dispatch()
                for report in deliveries:
                    dispatch.report(report)
                await dispatch.writer.flush()
            return pb.ReportAttemptsResponse()
