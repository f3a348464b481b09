"""Lets a biller present bills. The providers' APIs can read and pay bills, but cannot create them."""

from __future__ import annotations

import uuid

from kibubu.business.v1.accounts_pb2 import PresentBill
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.operations_pb2 import Order

from api_edge.amounts import amount_text
from api_edge.dialect_interface import Response, Route, json_response
from api_edge.own.openapi import Endpoint
from api_edge.request import Request, raise_refusal


async def present_bill(request: Request) -> Response:
    fields = request.fields()
    currency = fields.currency("currency")
    order = PresentBill(
        biller=Party(kind="paybill", number=fields.text("biller", "")),
        customer=Party(kind="msisdn", number=fields.phone("customer", currency)),
        reference=fields.text("reference"),
        currency=currency,
        due_date=fields.text("due_date", ""),
        description=fields.text("description", ""),
    )
    if not fields.boolean("withdrawn", default=False):
        order.amount_minor = fields.amount_minor("amount", currency)
        order.minimum_minor = fields.amount_minor("minimum", currency, 0)
    if order.minimum_minor > order.amount_minor:
        raise fields.invalid("minimum", "must not be more than the amount")
    # Presenting the same reference again is harmless, so the caller needs no idempotency key.
    operation = (await request.submit(Order(present_bill=order), uuid.uuid4().hex)).operation
    raise_refusal(operation)
    bill = operation.bill
    presented = {"biller": bill.biller.number, "customer": bill.customer.number, "reference": bill.reference}
    return json_response(200, presented | {"amount": amount_text(bill.amount_minor, currency), "currency": currency})


_EXAMPLE = {
    "biller": "888880",
    "customer": "254712000001",
    "reference": "INV-142",
    "amount": "1200.00",
    "currency": "KES",
}
ENDPOINTS = (
    Endpoint(
        Route("POST", "/bills", "presentBill", present_bill),
        "Bills",
        "Present a bill; reuse its reference to correct or cancel it",
        answer=_EXAMPLE,
        body=_EXAMPLE | {"minimum": "200.00", "due_date": "2027-01-31", "description": "Water", "withdrawn": False},
    ),
)
