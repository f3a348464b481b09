"""Implements the requests that a customer approves with the PIN: STK push, and standing orders (M-Pesa Ratiba)."""

from __future__ import annotations

import re
from datetime import date
from functools import partial
from typing import Any

from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.operations_pb2 import PURPOSE_MERCHANT_PAYMENT, STATE_COMPLETED, Operation, Order, Pay
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_PAY_BILL, PAYMENT_KIND_PAY_TILL
from kibubu.standing_orders.v1.standing_orders_pb2 import AskStandingOrder, Terms

from api_edge.amounts import amount_number
from api_edge.dialect_interface import RenderedCallback, Response, json_bytes, json_response
from api_edge.dialects.daraja import formats
from api_edge.dialects.daraja.formats import DarajaContext
from api_edge.dialects.daraja.repeats import given_key, is_retry_of_push, submit_once
from api_edge.fields import Fields
from api_edge.request import Request
from kibubu_client.country_clock import day_of_date

_ORDER_EXPIRE_S = 60  # fixed, because retries are compared by their order; the configured expiry is passed separately
ACCOUNT_KINDS = {"CustomerPayBillOnline": "paybill", "CustomerBuyGoodsOnline": "till"}
_SUCCESS = "Success. Request accepted for processing"
PUSH_ACCEPTED = {"ResponseCode": "0", "ResponseDescription": _SUCCESS, "CustomerMessage": _SUCCESS}
PUSH_FOUND = {"ResponseCode": "0", "ResponseDescription": "The service request has been accepted successfully"}
_PUSH_CONTEXT = json_bytes(DarajaContext("stk"))

_STANDING_ORDER_ACCOUNT_KINDS = {
    "Standing Order Customer Pay Bill": "paybill",
    "Standing Order Customer Pay Marchant": "till",  # Daraja's own spelling
    "Standing Order Customer Pay Merchant": "till",
}
# The interval in days and in months, by Daraja's Frequency.
_FREQUENCIES = {"1": (0, 0), "2": (1, 0), "3": (7, 0), "4": (0, 1), "5": (0, 2), "6": (0, 3), "7": (0, 6), "8": (0, 12)}
_STANDING_ORDER_ACCEPTED = "Request accepted for processing"
_STANDING_ORDER_CONTEXT = json_bytes(DarajaContext("standingorder"))


async def push(request: Request) -> Response:
    fields = request.fields()
    pay, url = _pay(request, fields), fields.url("CallBackURL")
    description = fields.text("TransactionDesc", "", or_number=True)
    content = json_bytes(
        ["stk", pay.payer.number, pay.payee.kind, pay.payee.number, pay.amount_minor, pay.reference, description, url]
    )

    submit = partial(
        request.submit, Order(pay=pay), callback_url=url, callback_field="CallBackURL", context=_PUSH_CONTEXT,
        content=content, expire_s=request.edge.settings.push_expire_s,
    )  # fmt: skip
    key = given_key(request, fields)
    # The hash becomes MerchantRequestID. With the key's ID in it, a buyer cannot compute it.
    sender = b"" if key else json_bytes([fields.text("Timestamp", or_number=True), request.key.key_id])
    operation = await submit_once(request, key, content + sender, submit, is_retry_of_push)
    return json_response(200, _ids(operation) | PUSH_ACCEPTED)


def _pay(request: Request, fields: Fields) -> Pay:
    kind = ACCOUNT_KINDS[formats.choice(fields, "TransactionType", ACCOUNT_KINDS, "CustomerPayBillOnline")]
    account = formats.own_account(request, fields, "PartyB" if "PartyB" in fields else "BusinessShortCode", kind)
    return Pay(
        purpose=PURPOSE_MERCHANT_PAYMENT,
        payer=Party(kind="msisdn", number=fields.phone("PhoneNumber", account.currency)),
        payee=formats.party_of(account),
        amount_minor=fields.amount_minor("Amount", account.currency),
        currency=account.currency,
        reference=fields.text("AccountReference", None if account.kind == "paybill" else "", or_number=True),
        expire_s=_ORDER_EXPIRE_S,
    )


async def query_push(request: Request) -> Response:
    fields = request.fields()
    operation_id = formats.operation_id_in(fields.text("CheckoutRequestID"))
    operation = await request.operation(operation_id=operation_id) if operation_id else Operation()
    if (operation.dialect, operation.context) != (request.dialect, _PUSH_CONTEXT):
        raise fields.invalid("CheckoutRequestID", "must be the ID that an STK push returned")
    code, description = formats.result_of(operation, "stk")
    return json_response(200, PUSH_FOUND | _ids(operation) | {"ResultCode": str(code), "ResultDesc": description})


def push_callback(operation: Operation) -> RenderedCallback:
    code, description = formats.result_of(operation, "stk")
    result: dict[str, Any] = {**_ids(operation), "ResultCode": code, "ResultDesc": description}
    result["AccountReference"] = operation.order.pay.reference
    if operation.state == STATE_COMPLETED:
        paid = operation.transaction
        items = [
            {"Name": "Amount", "Value": amount_number(paid.amount_minor, paid.currency)},
            {"Name": "MpesaReceiptNumber", "Value": paid.receipt},
            {"Name": "Balance"},  # as Daraja sends it: many receivers count the items
            {"Name": "TransactionDate", "Value": formats.timestamp(paid.pay_time_ns, paid.currency)},
            {"Name": "PhoneNumber", "Value": int(operation.order.pay.payer.number)},
        ]
        result["CallbackMetadata"] = {"Item": items}
    return RenderedCallback(json_bytes({"Body": {"stkCallback": result}}))


def _ids(operation: Operation) -> dict[str, str]:
    return {"MerchantRequestID": operation.idempotency_key, "CheckoutRequestID": formats.checkout_id(operation)}


def standing_order_accepted(reference: str) -> dict[str, object]:
    body = {"responseCode": "200", "responseDescription": _STANDING_ORDER_ACCEPTED}
    return {
        "ResponseHeader": {"responseRefID": reference, **body, "ResultDesc": _STANDING_ORDER_ACCEPTED},
        "ResponseBody": body,
    }


async def create_standing_order(request: Request) -> Response:
    fields = request.fields()
    ask, url = _ask_standing_order(request, fields), fields.url("CallBackURL")
    content = ask.SerializeToString(deterministic=True) + url.encode()

    submit = partial(
        request.submit, Order(ask_standing_order=ask), callback_url=url, callback_field="CallBackURL",
        context=_STANDING_ORDER_CONTEXT, content=content,
    )  # fmt: skip
    operation = await submit_once(request, given_key(request, fields), content, submit, is_retry_of_push)
    return json_response(200, standing_order_accepted(operation.operation_id.hex()))


def _ask_standing_order(request: Request, fields: Fields) -> AskStandingOrder:
    kind = _STANDING_ORDER_ACCOUNT_KINDS[formats.choice(fields, "TransactionType", _STANDING_ORDER_ACCOUNT_KINDS)]
    account = formats.own_account(request, fields, "BusinessShortCode", kind)
    days, months = _FREQUENCIES[formats.choice(fields, "Frequency", _FREQUENCIES)]
    is_bill = account.kind == "paybill"
    terms = Terms(
        kind=PAYMENT_KIND_PAY_BILL if is_bill else PAYMENT_KIND_PAY_TILL,
        payee=account.number,
        reference=fields.text("AccountReference", None if is_bill else "", or_number=True),
        amount_minor=fields.amount_minor("Amount", account.currency),
        currency=account.currency,
        every_days=days,
        every_months=months,
        first_day=_day(fields, "StartDate"),
        last_day=_day(fields, "EndDate"),
    )
    return AskStandingOrder(
        msisdn=fields.phone("PartyA", account.currency), terms=terms, name=fields.text("StandingOrderName")
    )


def _day(fields: Fields, name: str) -> int:
    text = fields.text(name, or_number=True)
    try:
        return day_of_date(date.fromisoformat(text if re.fullmatch("2[0-9]{7}", text) else ""))
    except ValueError:
        raise fields.invalid(name, "must be a date in the form yyyymmdd") from None


def standing_order_callback(operation: Operation) -> RenderedCallback:
    """Return the result. As in Daraja's samples, the names begin with a capital letter only in a failure."""
    code, description = formats.result_of(operation, "standingorder")
    reference, msisdn = operation.operation_id.hex(), operation.order.ask_standing_order.msisdn
    is_approved = operation.state == STATE_COMPLETED
    header = {
        "responseRefID": reference, "requestRefID": reference, "responseCode": str(code),
        "responseDescription": description,
    }  # fmt: skip
    items = {
        "TransactionID": reference, "responseCode": str(code), "Status": "OKAY" if is_approved else "ERROR",
        "Msisdn": f"{msisdn[:3]}{'*' * (len(msisdn) - 6)}{msisdn[-3:]}",
    }  # fmt: skip
    if is_approved:
        data = [{"name": name, "value": value} for name, value in items.items()]
        return RenderedCallback(json_bytes({"responseHeader": header, "responseBody": {"responseData": data}}))
    data = [{"Name": name, "Value": value} for name, value in items.items()]
    return RenderedCallback(json_bytes({"ResponseHeader": header, "ResponseBody": {"ResponseData": data}}))
