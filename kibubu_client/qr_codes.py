"""Provides the call that makes a QR code. A refusal is part of the response, not an exception."""

from __future__ import annotations

from kibubu.qr.v1 import qr_pb2 as pb
from kibubu.qr.v1.qr_pb2_grpc import QrServiceStub

from kibubu_client.calls import Calls


class QrCodeCalls(Calls):
    async def qr_code(self, request: pb.GetQrCodeRequest) -> pb.GetQrCodeResponse:
        response: pb.GetQrCodeResponse = await self._leader.call(QrServiceStub, "GetQrCode", request, self._deadline_s)
        return response
