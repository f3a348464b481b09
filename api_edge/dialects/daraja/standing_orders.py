"""Implements M-Pesa Ratiba: a request for a standing order, which the customer approves with the PIN."""

from __future__ import annotations

import re
from collections.abc import Awaitable
from datetime import date

from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, Answer, Operation, Order
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_PAY_BILL, PAYMENT_KIND_PAY_TILL
from kibubu.standing_orders.v1.standing_orders_pb2 import AskStandingOrder, Terms

from api_edge.callback_addresses import URL_CHARACTERS_MAX
from api_edge.dialect_interface import RenderedCallback, Response, json_bytes, json_response
from api_edge.dialects.daraja.codes import result_of
from api_edge.dialects.daraja.context import DarajaContext, choice, own_account
from api_edge.dialects.daraja.repeats import given_key, is_retry_of_push, submit_once
from api_edge.fields import Fields
from api_edge.request import Request
from kibubu_client.country_clock import day_of_date

_ACCOUNT_KINDS = {
    "Standing Order Customer Pay Bill": "paybill",
    "Standing Order Customer Pay Marchant": "till",  # Daraja's own spelling
    "Standing Order Customer Pay Merchant": "till",
}
# The interval in days and in months, by Daraja's Frequency.
_FREQUENCIES = {"1": (0, 0), "2": (1, 0), "3": (7, 0), "4": (0, 1), "5": (0, 2), "6": (0, 3), "7": (0, 6), "8": (0, 12)}
_ACCEPTED = "Request accepted for processing"
_CONTEXT = json_bytes(DarajaContext("standingorder"))


def accepted(reference: str) -> dict[str, object]:
    body = {"responseCode": "200", "responseDescription": _ACCEPTED}
    return {"ResponseHeader": {"responseRefID": reference, **body, "ResultDesc": _ACCEPTED}, "ResponseBody": body}


async def create(request: Request) -> Response:
    fields = request.fields()
    ask, url = _ask(request, fields), fields.text("CallBackURL", length_max=URL_CHARACTERS_MAX)
    content = ask.SerializeToString(deterministic=True) + url.encode()

    def submit(key: str, attempt_id: bytes = b"") -> Awaitable[Answer]:
        return request.submit(
            Order(ask_standing_order=ask), key, callback_url=url, callback_field="CallBackURL", context=_CONTEXT,
            content=content, attempt_id=attempt_id,
        )  # fmt: skip

    key = given_key(request, fields)
    operation = (await submit(key)).operation if key else await submit_once(request, content, submit, is_retry_of_push)
    return json_response(200, accepted(operation.operation_id.hex()))


def _ask(request: Request, fields: Fields) -> AskStandingOrder:
    kind = _ACCOUNT_KINDS[choice(fields, "TransactionType", _ACCOUNT_KINDS)]
    account = own_account(request, fields, "BusinessShortCode", kind)
    days, months = _FREQUENCIES[choice(fields, "Frequency", _FREQUENCIES)]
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


def callback(operation: Operation) -> RenderedCallback:
    """Return the result. As in Daraja's samples, the names begin with a capital letter only in a failure."""
    code, description = result_of(operation, "standingorder")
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
