"""Lets a business make QR codes for its accounts, and turn a scanned code into a request to pay."""

from __future__ import annotations

from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.operations_pb2 import Order, Pay
from kibubu.qr.v1.qr_pb2 import GetQrCodeRequest

from api_edge import qr_pictures
from api_edge.dialect_interface import Response, Route, json_response
from api_edge.fields import Fields, time_text
from api_edge.own.approvals import described_operation, described_party
from api_edge.own.openapi import Endpoint
from api_edge.request import Request, raise_refusal

_KEY_HEADER = "Idempotency-Key"
_KINDS = ("till", "paybill", "agent")
_EXPIRE_S_MAX = 30 * 86_400
_SCANNED_CHARACTERS_MAX = 520  # The longest code has 512, and a scanner may add line ends.


async def create_code(request: Request) -> Response:
    fields = request.fields()
    currency, size_pixels = fields.currency("currency"), qr_pictures.size_in(fields, "size")
    wanted = GetQrCodeRequest(
        credential=request.credential,
        account=Party(kind=fields.choice("kind", _KINDS, "short_code"), number=fields.text("account", or_number=True)),
        currency=currency,
        amount_minor=fields.amount_minor("amount", currency, 0),
        reference=fields.text("reference", ""),
        expire_s=fields.integer("expire_s", 1, _EXPIRE_S_MAX, 0),
    )
    made = await request.client.qr_code(wanted)
    raise_refusal(made)
    picture = await qr_pictures.png_base64(made.code, size_pixels)
    expiry = {"expire_time": time_text(made.expire_time_ns)} if made.expire_time_ns else {}
    return json_response(200, {"code": made.code, "png": picture, "payee": described_party(made.payee)} | expiry)


async def pay_code(request: Request) -> Response:
    fields = request.fields()
    currency = fields.currency("currency")
    pay = Pay(
        payer=Party(kind="msisdn", number=fields.phone("payer", currency)),
        payee=Party(kind="qr_code", number=fields.text("code", length_max=_SCANNED_CHARACTERS_MAX).strip()),
        amount_minor=fields.amount_minor("amount", currency, 0),
        currency=currency,
        reference=fields.text("reference", ""),
        is_collection=True,
    )
    idempotency_key = Fields({_KEY_HEADER: request.header(_KEY_HEADER)}).text(_KEY_HEADER)
    operation = (await request.submit(Order(pay=pay), idempotency_key)).operation
    described = described_operation(operation)
    described.get("payer", {}).pop("name", None)  # The customer has agreed to nothing yet.
    return json_response(202, described)


_TAG = "QR codes"
_CODE = "00020101021128220008ke.go.qr0106123456..."
_PAYEE = {"kind": "till", "number": "123456", "name": "Mama Mboga"}
_PAYMENT = {"currency": "KES", "amount": "150.00", "reference": "order-1"}
ENDPOINTS = (
    Endpoint(
        Route("POST", "/qr-codes", "createQrCode", create_code),
        _TAG,
        "Make a QR code; with an amount, it is dynamic, expires and can be paid once",
        answer={"code": _CODE, "png": "iVBORw0KGgo...", "payee": _PAYEE, "expire_time": "2027-01-31T09:45:00.000Z"},
        body={"account": "123456", "kind": "till", **_PAYMENT, "expire_s": 900, "size": 300},
        required=("account", "currency"),
    ),
    Endpoint(
        Route("POST", "/qr-payments", "payQrCode", pay_code),
        _TAG,
        "Ask a customer to pay a scanned code with the PIN; read the result from /operations/{id}",
        answer={"id": "7d1c0c52-8f0e-41b7-a2c4-6b1e9a0d5f33", "state": "pending", "payee": _PAYEE, **_PAYMENT},
        body={"code": _CODE, "payer": "254712000001", **_PAYMENT},
        headers={_KEY_HEADER: "A unique value. A retry with the same value never pays twice."},
        status=202,
        required=("code", "payer", "currency", _KEY_HEADER),
    ),
)
