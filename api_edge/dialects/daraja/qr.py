"""Implements Daraja's dynamic QR code. MerchantName is ignored, because a code shows the name from the ledger."""

from __future__ import annotations

import uuid

from kibubu.business.v1.common_pb2 import REASON_FORBIDDEN, REASON_INVALID
from kibubu.qr.v1.qr_pb2 import GetQrCodeRequest

from api_edge import qr_pictures
from api_edge.dialect_interface import Response, json_response
from api_edge.dialects.daraja.context import choice, own_account, party_of
from api_edge.refusals import refused
from api_edge.request import Request, raise_refusal

GENERATED = {"ResponseCode": "00", "ResponseDescription": "QR Code Successfully Generated."}
_KINDS = {"BG": "till", "PB": "paybill", "WA": "agent"}
_FIELDS = {"reference": "RefNo", "account": "CPI", "currency": "CPI"}


async def generate(request: Request) -> Response:
    fields = request.fields()
    kind, size_pixels = _KINDS[choice(fields, "TrxCode", _KINDS)], qr_pictures.size_in(fields, "Size")
    account = own_account(request, fields, "CPI", kind)
    if account.kind != kind:
        raise fields.invalid("TrxCode", f"does not fit CPI, which is this key's {account.kind}")
    wanted = GetQrCodeRequest(
        credential=request.credential, account=party_of(account), currency=account.currency,
        amount_minor=fields.amount_minor("Amount", account.currency, 0),
        reference=fields.text("RefNo", "", or_number=True),
    )  # fmt: skip
    made = await request.client.qr_code(wanted)
    if made.refusal.field in _FIELDS:
        reason = REASON_FORBIDDEN if made.refusal.reason == REASON_FORBIDDEN else REASON_INVALID
        raise refused(reason, _FIELDS[made.refusal.field], made.refusal.sentence)
    raise_refusal(made)
    picture = await qr_pictures.png_base64(made.code, size_pixels)
    return json_response(200, GENERATED | {"RequestID": uuid.uuid4().hex, "QRCode": picture})
