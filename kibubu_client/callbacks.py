"""Provides the calls with which a business manages its callbacks (webhooks), and an edge claims and delivers them."""

from __future__ import annotations

import os
from collections.abc import Sequence

from kibubu.business.v1 import callbacks_pb2 as pb
from kibubu.business.v1.common_pb2 import Credential

from kibubu_client.calls import Calls, rpc

COURIER_DEADLINE_S = 10.0
STATES = {name.removeprefix("DELIVERY_STATE_").lower(): state for name, state in pb.DeliveryState.items() if state}
STATE_NAMES = {state: name for name, state in STATES.items()}


class CallbackCalls(Calls):
    list_deliveries = rpc(pb.ListDeliveriesRequest, pb.ListDeliveriesResponse)
    resend_deliveries = rpc(pb.ResendDeliveriesRequest, pb.ResendDeliveriesResponse)

    async def get_delivery(self, credential: Credential, number: int) -> pb.GetDeliveryResponse:
        request = pb.GetDeliveryRequest(credential=credential, number=number)
        return await self._call(request, pb.GetDeliveryResponse)

    async def switch_address_on(self, credential: Credential, url: str) -> pb.SwitchAddressOnResponse:
        request = pb.SwitchAddressOnRequest(credential=credential, url=url)
        return await self._call(request, pb.SwitchAddressOnResponse)

    async def register_addresses(
        self, credential: Credential, account_number: int, registration: pb.Registration
    ) -> pb.RegisterAddressesResponse:
        request = pb.RegisterAddressesRequest(
            credential=credential, request_id=os.urandom(16), account_number=account_number, registration=registration
        )
        return await self._call(request, pb.RegisterAddressesResponse)

    async def get_addresses(self, credential: Credential, account_number: int) -> pb.GetAddressesResponse:
        request = pb.GetAddressesRequest(credential=credential, account_number=account_number)
        return await self._call(request, pb.GetAddressesResponse)

    async def get_signing_secrets(self, credential: Credential) -> pb.GetSigningSecretsResponse:
        request = pb.GetSigningSecretsRequest(credential=credential)
        return await self._call(request, pb.GetSigningSecretsResponse)

    async def change_signing_secret(
        self, credential: Credential, request_id: bytes, overlap_s: int | None = None
    ) -> pb.ChangeSigningSecretResponse:
        request = pb.ChangeSigningSecretRequest(credential=credential, request_id=request_id, overlap_s=overlap_s)
        return await self._call(request, pb.ChangeSigningSecretResponse)

    async def claim_parcels(self, room: int, room_for_slow: int) -> Sequence[pb.Parcel]:
        request = pb.ClaimParcelsRequest(room=room, room_for_slow=room_for_slow)
        return (await self._call(request, pb.ClaimParcelsResponse, COURIER_DEADLINE_S, waits=True)).parcels

    async def report_attempts(self, reports: Sequence[pb.Report]) -> None:
        await self._call(pb.ReportAttemptsRequest(reports=reports), pb.ReportAttemptsResponse, COURIER_DEADLINE_S)
