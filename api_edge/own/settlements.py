"""Lets a business settle its balance to its registered bank account."""

from __future__ import annotations

from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.operations_pb2 import PURPOSE_SETTLEMENT, Order, Pay

from api_edge.dialect_interface import Response, Route, json_response
from api_edge.fields import Fields
from api_edge.own.approvals import described_operation
from api_edge.own.openapi import Endpoint
from api_edge.request import Request

_KEY_HEADER = "Idempotency-Key"


async def settle(request: Request) -> Response:
    fields = request.fields()
    currency = fields.currency("currency")
    pay = Pay(
        purpose=PURPOSE_SETTLEMENT,
        payer=Party(kind="short_code", number=fields.text("account", or_number=True)),
        amount_minor=fields.amount_minor("amount", currency),
        currency=currency,
        reference=fields.text("reference", ""),
    )
    idempotency_key = Fields({_KEY_HEADER: request.header(_KEY_HEADER)}).text(_KEY_HEADER)
    return json_response(202, described_operation((await request.submit(Order(pay=pay), idempotency_key)).operation))


ENDPOINTS = (
    Endpoint(
        Route("POST", "/settlements", "settle", settle),
        "Settlements",
        "Pay an amount to the account's registered bank account; read the result from /operations/{id}",
        answer={"id": "7d1c0c52-8f0e-41b7-a2c4-6b1e9a0d5f33", "state": "pending", "amount": "75000.00"},
        body={"account": "123456", "amount": "75000.00", "currency": "KES", "reference": "Week 4"},
        headers={_KEY_HEADER: "A unique value. A retry with the same value never pays twice."},
        status=202,
        required=("account", "amount", "currency", _KEY_HEADER),
    ),
)
