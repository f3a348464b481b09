"""Implements GSMA quotations: the fee of a payment and, for an international one, the amount that arrives."""

from __future__ import annotations

import re
from decimal import Decimal

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.operations_pb2 import Operation, Order, Pay

from api_edge.amounts import amount_text
from api_edge.dialect_interface import Response, json_response
from api_edge.dialects.gsma.call import Call
from api_edge.dialects.gsma.context import GsmaContext, context_of, echo_of
from api_edge.dialects.gsma.errors import TEXT_CHARACTERS_MAX, refused
from api_edge.dialects.gsma.interface import SCHEMAS, Json
from api_edge.dialects.gsma.resources.transactions import PURPOSES, both_fees, currency_abroad
from api_edge.dialects.gsma.states import STATUSES, dates_of, has_failed
from api_edge.dialects.gsma.times import time_text
from api_edge.dialects.gsma.values import minor_of, non_empty, party_of, payee_of, recipient_kyc, reference_of, value_of
from kibubu_client.phones import country_of, normalised, region_of

_DELIVERY = "directtoaccount"


async def create_quotation(call: Call) -> Response:
    """Request a payment's fee and, if it is international, its exchange rate"""
    return await call.accept(GsmaContext(resource="quotation", echo=echo_of(call.body)), lambda: _order(call.body))


async def get_quotation(call: Call) -> Response:
    """Get a quotation"""
    return json_response(200, quotation_object(await call.operation("quotationReference", "quotation")))


def _order(body: Json) -> Order:
    currency, country = body["requestCurrency"], body.get("receivingCountry", "")
    destination = country or country_of(normalised(value_of(body["creditParty"], "msisdn"), currency))
    transaction_type = body.get("type", "transfer" if destination in ("", region_of(currency)) else "inttransfer")
    if transaction_type not in PURPOSES:
        raise refused(common.REASON_NOT_ALLOWED, "type", "a reversal is free, and has no quotation")
    pay = Pay(
        purpose=PURPOSES[transaction_type],
        amount_minor=minor_of(body, "requestAmount", "requestCurrency"),
        currency=currency,
        payer=party_of(body["debitParty"], "debitParty"),
        payee=payee_of(body["creditParty"], "creditParty"),
    )
    if pay.purpose == pb.PURPOSE_INTERNATIONAL:
        pay.payee_currency = currency_abroad(pay, country)
    return Order(quotation=pay)


def quotation_object(operation: Operation) -> Json:
    quotation = {
        "quotationReference": reference_of(operation.operation_id),
        "quotationStatus": "rejected" if has_failed(operation) else STATUSES[operation.state],
        **context_of(operation).echo,
        **dates_of(operation),
    }
    if has_failed(operation):
        side = "recipient" if operation.refusal.field in ("payee", "creditParty", "receivingCountry") else "sender"
        quotation[f"{side}BlockingReason"] = operation.refusal.sentence[:TEXT_CHARACTERS_MAX]
    elif operation.state == pb.STATE_COMPLETED:
        quotation |= {"availableDeliveryMethod": _DELIVERY, "quotes": [_quote(operation)]}
        quotation |= recipient_kyc(operation.transaction.payee)
    return quotation


def _quote(operation: Operation) -> Json:
    payment = operation.transaction
    payee_currency = payment.payee_currency or payment.currency
    return non_empty(
        quoteId=reference_of(operation.operation_id),
        sendingAmount=amount_text(payment.amount_minor, payment.currency),
        sendingCurrency=payment.currency,
        receivingAmount=amount_text(payment.payee_amount_minor or payment.amount_minor, payee_currency),
        receivingCurrency=payee_currency,
        deliveryMethod=_DELIVERY,
        fees=both_fees(payment.currency, payment),
        fxRate=payment.rate and _rate(payment.rate),
        quoteExpiryTime=operation.expire_time_ns and time_text(operation.expire_time_ns),
    )


def _rate(rate: str) -> str:
    """Format an exchange rate, or return "" if the specification cannot represent it.

    The schema requires at least four characters and no trailing zero, which excludes a rate such as 29.
    """
    text, schema = f"{Decimal(rate).normalize():f}", SCHEMAS["fxRate"]
    return text if len(text) >= schema["minLength"] and re.fullmatch(schema["pattern"], text) else ""
