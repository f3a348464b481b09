"""Provides the calls with which a business manages its callbacks (webhooks), and an edge claims and delivers them."""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Any, cast

from kibubu.business.v1 import callbacks_pb2 as pb
from kibubu.business.v1.callbacks_pb2_grpc import CallbacksServiceStub, CourierServiceStub
from kibubu.business.v1.common_pb2 import Credential

from kibubu_client.calls import Calls

COURIER_DEADLINE_S = 10.0
STATES = {name.removeprefix("DELIVERY_STATE_").lower(): state for name, state in pb.DeliveryState.items() if state}
STATE_NAMES = {state: name for name, state in STATES.items()}


class CallbackCalls(Calls):
    async def list_deliveries(self, request: pb.ListDeliveriesRequest) -> pb.ListDeliveriesResponse:
        return cast(pb.ListDeliveriesResponse, await self._callbacks("ListDeliveries", request))

    async def get_delivery(self, credential: Credential, number: int) -> pb.GetDeliveryResponse:
        request = pb.GetDeliveryRequest(credential=credential, number=number)
        return cast(pb.GetDeliveryResponse, await self._callbacks("GetDelivery", request))

    async def resend_deliveries(self, request: pb.ResendDeliveriesRequest) -> pb.ResendDeliveriesResponse:
        return cast(pb.ResendDeliveriesResponse, await self._callbacks("ResendDeliveries", request))

    async def switch_address_on(self, credential: Credential, url: str) -> pb.SwitchAddressOnResponse:
        request = pb.SwitchAddressOnRequest(credential=credential, url=url)
        return cast(pb.SwitchAddressOnResponse, await self._callbacks("SwitchAddressOn", request))

    async def register_addresses(
        self, credential: Credential, account_number: int, registration: pb.Registration
    ) -> pb.RegisterAddressesResponse:
        request = pb.RegisterAddressesRequest(
            credential=credential, request_id=os.urandom(16), account_number=account_number, registration=registration
        )
        return cast(pb.RegisterAddressesResponse, await self._callbacks("RegisterAddresses", request))

    async def get_addresses(self, credential: Credential, account_number: int) -> pb.GetAddressesResponse:
        request = pb.GetAddressesRequest(credential=credential, account_number=account_number)
        return cast(pb.GetAddressesResponse, await self._callbacks("GetAddresses", request))

    async def get_signing_secrets(self, credential: Credential) -> pb.GetSigningSecretsResponse:
        request = pb.GetSigningSecretsRequest(credential=credential)
        return cast(pb.GetSigningSecretsResponse, await self._callbacks("GetSigningSecrets", request))

    async def change_signing_secret(
        self, credential: Credential, request_id: bytes, overlap_s: int | None = None
    ) -> pb.ChangeSigningSecretResponse:
        request = pb.ChangeSigningSecretRequest(credential=credential, request_id=request_id, overlap_s=overlap_s)
        return cast(pb.ChangeSigningSecretResponse, await self._callbacks("ChangeSigningSecret", request))

    async def claim_parcels(self, room: int, room_for_slow: int) -> Sequence[pb.Parcel]:
        request = pb.ClaimParcelsRequest(room=room, room_for_slow=room_for_slow)
        response = await self._leader.call(CourierServiceStub, "ClaimParcels", request, COURIER_DEADLINE_S, waits=True)
        return cast(pb.ClaimParcelsResponse, response).parcels

    async def report_attempts(self, reports: Sequence[pb.Report]) -> None:
        request = pb.ReportAttemptsRequest(reports=reports)
        await self._leader.call(CourierServiceStub, "ReportAttempts", request, COURIER_DEADLINE_S)

    async def _callbacks(self, method: str, request: Any) -> Any:
        return await self._leader.call(CallbacksServiceStub, method, request, self._deadline_s)
