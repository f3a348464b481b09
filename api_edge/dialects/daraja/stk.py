"""Implements STK push: a request to pay, which the customer approves with the PIN."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Any

from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.operations_pb2 import PURPOSE_MERCHANT_PAYMENT, STATE_COMPLETED, Answer, Operation, Order, Pay

from api_edge.amounts import amount_number
from api_edge.callback_addresses import URL_CHARACTERS_MAX
from api_edge.dialect_interface import RenderedCallback, Response, json_bytes, json_response
from api_edge.dialects.daraja.codes import result_of
from api_edge.dialects.daraja.context import (
    DarajaContext,
    checkout_id,
    choice,
    operation_id_in,
    own_account,
    party_of,
    timestamp,
)
from api_edge.dialects.daraja.repeats import given_key, is_retry_of_push, submit_once
from api_edge.fields import Fields
from api_edge.request import Request

_ORDER_EXPIRE_S = 60  # fixed, because retries are compared by their order; the configured expiry is passed separately
ACCOUNT_KINDS = {"CustomerPayBillOnline": "paybill", "CustomerBuyGoodsOnline": "till"}
_SUCCESS = "Success. Request accepted for processing"
ACCEPTED = {"ResponseCode": "0", "ResponseDescription": _SUCCESS, "CustomerMessage": _SUCCESS}
FOUND = {"ResponseCode": "0", "ResponseDescription": "The service request has been accepted successfully"}
_CONTEXT = json_bytes(DarajaContext("stk"))


async def push(request: Request) -> Response:
    fields = request.fields()
    pay, url = _pay(request, fields), fields.text("CallBackURL", length_max=URL_CHARACTERS_MAX)
    description = fields.text("TransactionDesc", "", or_number=True)
    content = json_bytes(
        ["stk", pay.payer.number, pay.payee.kind, pay.payee.number, pay.amount_minor, pay.reference, description, url]
    )

    def submit(key: str, attempt_id: bytes = b"") -> Awaitable[Answer]:
        return request.submit(
            Order(pay=pay), key, callback_url=url, callback_field="CallBackURL", context=_CONTEXT, content=content,
            attempt_id=attempt_id, expire_s=request.edge.settings.push_expire_s,
        )  # fmt: skip

    if key := given_key(request, fields):
        operation = (await submit(key)).operation
    else:
        # The hash becomes MerchantRequestID. With the key's ID in it, a buyer cannot compute it.
        sender = json_bytes([fields.text("Timestamp", or_number=True), request.key.key_id])
        operation = await submit_once(request, content + sender, submit, is_retry_of_push)
    return json_response(200, _ids(operation) | ACCEPTED)


def _pay(request: Request, fields: Fields) -> Pay:
    kind = ACCOUNT_KINDS[choice(fields, "TransactionType", ACCOUNT_KINDS, "CustomerPayBillOnline")]
    account = own_account(request, fields, "PartyB" if "PartyB" in fields else "BusinessShortCode", kind)
    return Pay(
        purpose=PURPOSE_MERCHANT_PAYMENT,
        payer=Party(kind="msisdn", number=fields.phone("PhoneNumber", account.currency)),
        payee=party_of(account),
        amount_minor=fields.amount_minor("Amount", account.currency),
        currency=account.currency,
        reference=fields.text("AccountReference", None if account.kind == "paybill" else "", or_number=True),
        expire_s=_ORDER_EXPIRE_S,
    )


async def query(request: Request) -> Response:
    fields = request.fields()
    operation_id = operation_id_in(fields.text("CheckoutRequestID"))
    operation = await request.operation(operation_id=operation_id) if operation_id else Operation()
    if (operation.dialect, operation.context) != (request.dialect, _CONTEXT):
        raise fields.invalid("CheckoutRequestID", "must be the ID that an STK push returned")
    code, description = result_of(operation, "stk")
    return json_response(200, FOUND | _ids(operation) | {"ResultCode": str(code), "ResultDesc": description})


def callback(operation: Operation) -> RenderedCallback:
    code, description = result_of(operation, "stk")
    result: dict[str, Any] = {**_ids(operation), "ResultCode": code, "ResultDesc": description}
    result["AccountReference"] = operation.order.pay.reference
    if operation.state == STATE_COMPLETED:
        paid = operation.transaction
        items = [
            {"Name": "Amount", "Value": amount_number(paid.amount_minor, paid.currency)},
            {"Name": "MpesaReceiptNumber", "Value": paid.receipt},
            {"Name": "Balance"},  # as Daraja sends it: many receivers count the items
            {"Name": "TransactionDate", "Value": timestamp(paid.pay_time_ns, paid.currency)},
            {"Name": "PhoneNumber", "Value": int(operation.order.pay.payer.number)},
        ]
        result["CallbackMetadata"] = {"Item": items}
    return RenderedCallback(json_bytes({"Body": {"stkCallback": result}}))


def _ids(operation: Operation) -> dict[str, str]:
    return {"MerchantRequestID": operation.idempotency_key, "CheckoutRequestID": checkout_id(operation)}
