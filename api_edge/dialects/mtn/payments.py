"""Handles MTN's requests to pay or withdraw, transfers, deposits and refunds.

Each is created and read by the caller's UUID.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from decimal import Decimal
from typing import Any

import msgspec
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.callbacks_pb2 import Event
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.operations_pb2 import Operation, Order, Pay, Reverse

from api_edge.dialect_interface import RenderedCallback, Response, json_bytes, json_response
from api_edge.dialects.mtn.formats import error_of, own_account, party_in, reference_id, uuid_in
from api_edge.fields import Fields
from api_edge.refusals import invalid, not_found
from api_edge.request import Request
from kibubu_client.country_clock import COUNTRY_CLOCKS
from kibubu_client.phones import currency_of_phone, normalised

ReadOrder = Callable[[Request, Fields], Awaitable[Order]]
_STATUSES = {pb.STATE_PENDING: "PENDING", pb.STATE_COMPLETED: "SUCCESSFUL", pb.STATE_FAILED: "FAILED"}
_NOTES = ("externalId", "payerMessage", "payeeNote")


class MtnContext(msgspec.Struct, frozen=True):
    """The request details needed to report on an MTN operation.

    It is stored permanently, so new fields need defaults.
    """

    resource: str  # such as collection/requesttopay
    echo: dict[str, Any]


async def request_to_pay(request: Request, fields: Fields) -> Order:
    order = _pay(request, fields, "payer")
    order.pay.purpose = pb.PURPOSE_MERCHANT_PAYMENT
    return order


async def request_to_withdraw(request: Request, fields: Fields) -> Order:
    order = _pay(request, fields, "payer", prefers_agent=True)
    is_agent = order.pay.payee.kind == "agent"
    order.pay.purpose = pb.PURPOSE_WITHDRAWAL if is_agent else pb.PURPOSE_MERCHANT_PAYMENT
    return order


async def transfer(request: Request, fields: Fields) -> Order:
    order = _pay(request, fields, "payee")
    if order.pay.payer.kind == "agent":
        order.pay.purpose = pb.PURPOSE_DEPOSIT
    return order


async def remit(request: Request, fields: Fields) -> Order:
    order = _pay(request, fields, "payee")
    pay = order.pay
    currency = currency_of_phone(normalised(pay.payee.number, pay.currency)) if pay.payee.kind == "msisdn" else ""
    # Many countries use dollars or euros beside their own currency, so these are converted only for some payees.
    is_converted = pay.currency not in ("USD", "EUR") or currency in COUNTRY_CLOCKS
    if is_converted and currency not in ("", pay.currency):
        pay.purpose, pay.payee_currency = pb.PURPOSE_INTERNATIONAL, currency
    return order


async def refund(request: Request, fields: Fields) -> Order:
    currency = own_account(request, fields.text("currency")).currency
    reverse = Reverse(amount_minor=fields.amount_minor("amount", currency), currency=currency, is_refund=True)
    reverse.operation_id = (await find(request, fields, "referenceIdToRefund", "collection/requesttopay")).operation_id
    return Order(reverse=reverse)


def _pay(request: Request, fields: Fields, other_side: str, *, prefers_agent: bool = False) -> Order:
    account = own_account(request, fields.text("currency"), prefers_agent=prefers_agent)
    own, other = Party(kind=account.kind, number=account.number), party_in(fields.object(other_side), "partyId")
    if other_side == "payer" and other.kind != "msisdn":  # the key's own short code would be debited without a PIN
        raise invalid("payer.partyIdType", "must be MSISDN, because the payer is asked on the phone")
    payer, payee = (other, own) if other_side == "payer" else (own, other)
    pay = Pay(
        payer=payer,
        payee=payee,
        amount_minor=fields.amount_minor("amount", account.currency),
        currency=account.currency,
        # a payment to a paybill needs a reference
        reference=fields.text("externalId", reference_id(request)[:8], or_number=True),
    )
    return Order(pay=pay)


async def create(resource: str, read_order: ReadOrder, request: Request) -> Response:
    if request.header("X-Target-Environment").lower() == "sandbox" and not request.is_sandbox:
        raise invalid("X-Target-Environment", "must not be sandbox, since the money here is real")
    key, fields, url = reference_id(request), request.fields(), request.header("X-Callback-Url")
    order = await read_order(request, fields)
    notes = {name: fields.text(name, "", or_number=True) for name in _NOTES}
    amount = f"{sent:f}" if isinstance(sent := fields.value("amount"), Decimal) else str(sent)  # without an exponent
    echo = {"amount": amount, "currency": fields.text("currency"), **notes}
    await request.submit(
        order, key, callback_url=url, callback_field="X-Callback-Url",
        context=json_bytes(MtnContext(resource, echo)), content=json_bytes([resource, notes, url]),
    )  # fmt: skip
    return Response(202, content_type="text/plain")


async def read(resource: str, request: Request) -> Response:
    return json_response(200, _described(await find(request, Fields(request.params), "referenceId", resource)))


async def find(request: Request, fields: Fields, name: str, resource: str) -> Operation:
    """Return the operation whose UUID is in the field `name`, or raise RefusedError.

    The operation must belong to `resource`, so that a shop cannot mistake a transfer that it made for a payment that it
    received.
    """
    operation = await request.find_operation(idempotency_key=uuid_in(fields.text(name), name))
    if operation is None or context_of(operation).resource != resource:
        raise not_found(name, f"no {resource} has this ID")
    return operation


def context_of(operation: Operation) -> MtnContext:
    return msgspec.json.decode(operation.context, type=MtnContext)


def callback(event: Event) -> RenderedCallback | None:
    return RenderedCallback(json_bytes(_described(event.operation)), "PUT") if event.HasField("operation") else None


def _described(operation: Operation) -> dict[str, Any]:
    context = context_of(operation)
    sides = operation.order.pay if operation.order.HasField("pay") else operation.transaction
    side, party = ("payer", sides.payer) if context.resource.startswith("collection/") else ("payee", sides.payee)
    described = {
        **context.echo,
        side: {"partyIdType": "MSISDN" if party.kind == "msisdn" else "PARTY_CODE", "partyId": party.number},
        "status": _STATUSES[operation.state],
        "referenceId": operation.idempotency_key,
        "operationId": operation.operation_id.hex(),
    }
    if operation.state == pb.STATE_COMPLETED:
        described["financialTransactionId"] = operation.transaction.receipt
    elif operation.state == pb.STATE_FAILED:
        error = error_of(operation.refusal)
        # client libraries expect `reason` to be a string
        described |= {"reason": error["code"], "reasonMessage": error["message"]}
    return described
