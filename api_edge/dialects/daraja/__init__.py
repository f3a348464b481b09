"""Implements Daraja, the API of M-Pesa in Kenya, and lists its routes with examples that work in the sandbox.

docs/integrate/daraja.md lists the differences from the original.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial

from kibubu.business.v1.callbacks_pb2 import Event

from api_edge.dialect_interface import Dialect, Handler, RenderedCallback, Response, Route, json_response
from api_edge.dialects.daraja import c2b, conversations, pushes
from api_edge.dialects.daraja.formats import context_of, refuse
from api_edge.own.openapi import Endpoint, openapi_document
from api_edge.request import Request

ABOUT = (
    "The consumer key is the API key's ID. Amounts and numbers may be strings or JSON numbers. Password, "
    "Initiator and SecurityCredential are ignored, because the API key determines the caller's rights."
)
ERROR = {"requestId": "", "errorCode": "400.002.02", "errorMessage": "Bad Request - Invalid Amount: is required"}
_SHOP, _PHONE, _URL, _ID = "174379", "254700000001", "http://127.0.0.1:7185", "0" * 32
_PUSH_IDS = {"MerchantRequestID": "order-1", "CheckoutRequestID": f"ws_CO_{_ID}"}
_CONVERSATION = {"ConversationID": f"AG_20270131_{_ID}", "OriginatorConversationID": "pay-1", **conversations.ACCEPTED}
_C2B_ANSWER = {"OriginatorCoversationID": "", "ResponseCode": "0", "ResponseDescription": "Success"}
_RESULT = {"ResultURL": f"{_URL}/result"}
_NOTES = {"QueueTimeOutURL": f"{_URL}/timeout", "Remarks": "January", "Occasion": ""}
_KEYED = {"OriginatorConversationID": "", **_NOTES}
_KEY_HEADER = {
    "Idempotency-Key": "Your idempotency key for this request. Without one, an identical second request may be refused."
}
_STANDING_ORDER = {
    "StandingOrderName": "Rent", "StartDate": "20400131", "EndDate": "20401231", "BusinessShortCode": _SHOP,
    "TransactionType": "Standing Order Customer Pay Bill", "Amount": "150", "PartyA": _PHONE, "Frequency": "4",
    "AccountReference": "flat-7", "CallBackURL": f"{_URL}/order",
}  # fmt: skip
_Members = Mapping[str, object]


async def _token(request: Request) -> Response:
    request.query().choice("grant_type", ("client_credentials",))
    answer = await request.token()
    return json_response(200, {"access_token": answer.token, "expires_in": str(answer.token_lifetime_s)})


def _post(
    path: str, handler: Handler, tag: str, summary: str, *, needs: _Members, takes: _Members,
    answer: _Members = _CONVERSATION, is_keyed: bool = False, versions: Sequence[str] = ("v1",),
) -> Iterator[Endpoint]:  # fmt: skip
    headers = _KEY_HEADER if is_keyed else {}
    for name in (path.format(version=version) for version in versions):
        route = Route("POST", f"/mpesa/{name}", name.replace("/", "_"), handler)
        yield Endpoint(route, tag, summary, answer, {**needs, **takes}, headers=headers, required=tuple(needs))


ENDPOINTS = (
    Endpoint(
        Route("GET", "/oauth/v1/generate", "token", _token, is_public=True),
        "Token", "Get an access token by Basic authentication",
        {"access_token": "", "expires_in": "3600"}, query={"grant_type": "client_credentials"}, required=["grant_type"],
    ),
    *_post(
        "stkpush/v1/processrequest", pushes.push, "STK push", "Ask a customer to pay",
        needs={
            "BusinessShortCode": _SHOP, "Timestamp": "20270131093000", "Amount": "150", "PhoneNumber": _PHONE,
            "AccountReference": "order-1", "CallBackURL": f"{_URL}/paid",
        },
        takes={"TransactionType": "CustomerPayBillOnline", "PartyB": "", "TransactionDesc": "Maize flour"},
        answer=_PUSH_IDS | pushes.PUSH_ACCEPTED, is_keyed=True,
    ),
    *_post(
        "stkpushquery/v1/query", pushes.query_push, "STK push", "Get a push's result; 4999 means pending",
        needs={"CheckoutRequestID": f"ws_CO_{_ID}"}, takes={},
        answer=pushes.PUSH_FOUND | _PUSH_IDS | {"ResultCode": "1032", "ResultDesc": "request was declined"},
    ),
    *_post(
        "c2b/{version}/registerurl", c2b.register, "C2B", "Register validation and confirmation URLs",
        needs={"ShortCode": _SHOP, "ResponseType": "Completed", "ConfirmationURL": f"{_URL}/confirm"},
        takes={"ValidationURL": f"{_URL}/validate"}, answer=_C2B_ANSWER, versions=("v1", "v2"),
    ),
    *_post(
        "c2b/{version}/simulate", c2b.simulate, "C2B", "Simulate a payment from a sandbox phone",
        needs={"ShortCode": _SHOP, "Amount": "150", "Msisdn": _PHONE},
        takes={"CommandID": "CustomerPayBillOnline", "BillRefNumber": "meter-7"}, answer=_C2B_ANSWER,
        versions=("v1", "v2"),
    ),
    *_post(
        "b2c/{version}/paymentrequest", conversations.b2c, "Payments", "Pay a customer",
        needs={"CommandID": "SalaryPayment", "Amount": "150", "PartyA": _SHOP, "PartyB": _PHONE, **_RESULT},
        takes=_KEYED, is_keyed=True, versions=("v1", "v3"),
    ),
    *_post(
        "b2b/v1/paymentrequest", conversations.b2b, "Payments", "Pay a till or a paybill",
        needs={"CommandID": "BusinessBuyGoods", "Amount": "150", "PartyA": _SHOP, "PartyB": "600000", **_RESULT},
        takes={"AccountReference": "invoice-7", **_KEYED}, is_keyed=True,
    ),
    Endpoint(
        Route("POST", "/standingorder/v1/createStandingOrderExternal", "standing_order", pushes.create_standing_order),
        "Standing orders", "Ask a customer for a standing order", pushes.standing_order_accepted(_ID), _STANDING_ORDER,
        headers=_KEY_HEADER, required=tuple(_STANDING_ORDER),
    ),
    *_post(
        "reversal/v1/request", conversations.reversal, "Payments", "Reverse a payment, or a part of it",
        needs={"TransactionID": "UAV0000000", "Amount": "150", "ReceiverParty": _SHOP, **_RESULT},
        takes=_KEYED, is_keyed=True,
    ),
    *_post(
        "qrcode/v1/generate", c2b.generate_qr_code, "QR codes",
        "Make a QR code for a till (BG), paybill (PB) or agent (WA)",
        needs={"TrxCode": "PB", "CPI": _SHOP}, takes={"Amount": "150", "RefNo": "order-1", "Size": "300"},
        answer=c2b.QR_GENERATED | {"RequestID": _ID, "QRCode": "iVBORw0KGgo..."},
    ),
    *_post(
        "accountbalance/v1/query", conversations.balance, "Enquiries", "Request the account balance as a callback",
        needs={"PartyA": _SHOP, **_RESULT}, takes=_NOTES,
    ),
    *_post(
        "transactionstatus/v1/query", conversations.status, "Enquiries", "Request a payment's status",
        needs=_RESULT, takes={"TransactionID": "UAV0000000", "OriginalConversationID": "", **_NOTES},
    ),
)  # fmt: skip


TITLE = "Daraja (M-Pesa)"


def _callback(event: Event) -> RenderedCallback:
    if not event.HasField("operation"):
        return c2b.callback(event)
    if event.operation.order.HasField("ask_standing_order"):
        return pushes.standing_order_callback(event.operation)
    is_push = context_of(event.operation).kind == "stk"
    return pushes.push_callback(event.operation) if is_push else conversations.result_callback(event.operation)


DIALECT = Dialect(
    name="daraja",
    title=TITLE,
    routes=[endpoint.route for endpoint in ENDPOINTS],
    refuse=refuse,
    openapi=partial(openapi_document, ENDPOINTS, TITLE, ABOUT, ERROR),
    render_callback=_callback,
    read_validation=c2b.read_validation,
)
