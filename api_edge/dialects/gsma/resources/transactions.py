"""Implements quoting, creating and deciding GSMA transactions of every type, including refunds and reversals.

A quotation has the fee of a payment and, for an international payment, the amount that arrives.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from decimal import Decimal

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.operations_pb2 import Operation, Order, Pay, Reverse
from kibubu.ledger.v1.ledger_pb2 import TaxAmount
from kibubu.payments.v1 import payments_pb2 as payments

from api_edge.amounts import amount_text
from api_edge.dialect_interface import Response, json_response, non_empty
from api_edge.dialects.gsma import formats
from api_edge.dialects.gsma.call import Call
from api_edge.dialects.gsma.interface import NAME, SCHEMAS, Json
from api_edge.dialects.gsma.readers import reader
from api_edge.dialects.gsma.states import STATUSES, GsmaContext, context_of, dates_of, echo_of, has_failed
from api_edge.fields import time_text
from kibubu_client.phones import country_of, currency_of_country, normalised, region_of

CALLERS_REFERENCE = "requestingOrganisationTransactionReference"
REFERENCE_CHARACTERS_MAX = 140  # the part that payer and payee see; responses echo the caller's whole text
KINDS_OF_TYPE = {
    "merchantpay": (
        payments.PAYMENT_KIND_PAY_TILL,
        payments.PAYMENT_KIND_PAY_REQUEST,
        payments.PAYMENT_KIND_BUY_AIRTIME,
    ),
    "billpay": (payments.PAYMENT_KIND_PAY_BILL, payments.PAYMENT_KIND_PAY_UTILITY),
    "disbursement": (payments.PAYMENT_KIND_MERCHANT_PAYOUT, payments.PAYMENT_KIND_BULK_PAYOUT),
    "deposit": (payments.PAYMENT_KIND_CASH_IN,),
    "withdrawal": (payments.PAYMENT_KIND_CASH_OUT, payments.PAYMENT_KIND_REDEEM_VOUCHER),
    "inttransfer": (payments.PAYMENT_KIND_REMITTANCE,),
    "adjustment": (payments.PAYMENT_KIND_REFUND,),
    "reversal": (payments.PAYMENT_KIND_REVERSAL,),
    "transfer": (
        payments.PAYMENT_KIND_SEND_MONEY,
        payments.PAYMENT_KIND_SEND_TO_UNREGISTERED,
        payments.PAYMENT_KIND_AGENT_FLOAT,
        payments.PAYMENT_KIND_SAVE,
        payments.PAYMENT_KIND_WITHDRAW_SAVINGS,
        payments.PAYMENT_KIND_LOCK_SAVINGS,
        payments.PAYMENT_KIND_SEND_TO_WALLET,
        payments.PAYMENT_KIND_SEND_TO_BANK,
        payments.PAYMENT_KIND_SETTLE_TO_BANK,
        payments.PAYMENT_KIND_RECEIVE_FROM_PARTNER,
        payments.PAYMENT_KIND_OVERDRAFT_REPAYMENT,
        payments.PAYMENT_KIND_UNSPECIFIED,
    ),
}
_TYPES = {int(kind): name for name, kinds in KINDS_OF_TYPE.items() for kind in kinds}
PURPOSES = {
    "merchantpay": pb.PURPOSE_MERCHANT_PAYMENT,
    "billpay": pb.PURPOSE_MERCHANT_PAYMENT,
    "disbursement": pb.PURPOSE_PAY_OUT,
    "adjustment": pb.PURPOSE_PAY_OUT,  # a refund that names no original
    "deposit": pb.PURPOSE_DEPOSIT,
    "withdrawal": pb.PURPOSE_WITHDRAWAL,
    "inttransfer": pb.PURPOSE_INTERNATIONAL,
    "transfer": pb.PURPOSE_UNSPECIFIED,
}
_DECISIONS = {"approved": pb.DECISION_APPROVE, "rejected": pb.DECISION_REJECT, "cancelled": pb.DECISION_CANCEL}
_CHANGES = dict.fromkeys(("transactionStatus", "billPaymentStatus"), reader({"enum": list(_DECISIONS)}))
_NO_CURRENCY = "XXX"  # ISO 4217

_DELIVERY = "directtoaccount"


async def create_transaction(call: Call) -> Response:
    """Make or request a payment"""
    body = call.body | non_empty(type=call.parameters.get("transactionType"))
    return await call.accept(GsmaContext(echo=echo_of(body)), lambda: _order(body), _refunding_account(call, body))


def _refunding_account(call: Call, body: Json) -> str:
    """Returns the key's short code that a refund names as its debit party, so that no other account is debited."""
    if body.get("type") != "adjustment":
        return ""
    named = formats.value_of(body.get("debitParty", ()), "accountid", "organisationid", "storeid", "serviceprovider")
    return named if any(account.number == named for account in call.request.key.accounts) else ""


async def create_reversal(call: Call) -> Response:
    """Reverse or refund a transaction, wholly or in part"""
    body = call.body | {"originalTransactionReference": call.parameters["transactionReference"]}
    return await call.accept(GsmaContext(echo=echo_of(body)), lambda: _order(body))


async def update_transaction(call: Call) -> Response:
    """Set a pending transaction's transactionStatus: approved or rejected by the second approver, or cancelled"""
    *_, status = call.changes(_CHANGES).values()
    operation = await find_transaction(call)
    if operation is None:
        raise formats.unknown("transactionReference")
    return await decide(call, operation, _DECISIONS[status])


async def decide(call: Call, operation: Operation, decision: pb.Decision.ValueType) -> Response:
    await call.request.decide(operation.operation_id, decision)
    return Response(204)


async def find_transaction(call: Call) -> Operation | None:
    """Return the operation of the transaction in the path, found by Kibubu's reference or by receipt, or None."""
    reference = call.parameters["transactionReference"]
    operation_id = formats.operation_id_of(reference)
    operation = await (call.find(operation_id=operation_id) if operation_id else call.find(receipt=reference))
    return operation if operation is not None and is_transaction(operation) else None


def is_transaction(operation: Operation) -> bool:
    if operation.dialect == NAME:
        return context_of(operation).resource in ("transaction", "bill_payment")
    return operation.HasField("transaction") and not operation.order.HasField("quotation")


def _order(body: Json) -> Order:
    original = body.get("originalTransactionReference")
    if original is not None and body["type"] in ("reversal", "adjustment"):
        if not original:  # without an original, an adjustment would be a plain disbursement
            raise formats.malformed("originalTransactionReference", "must not be empty")
        operation_id = formats.operation_id_of(original)
        reverse = Reverse(
            operation_id=operation_id,
            receipt="" if operation_id else original,
            amount_minor=formats.minor_of(body),
            currency=body.get("currency", ""),
            is_refund=body["type"] == "adjustment",
        )
        return Order(reverse=reverse)
    if body["type"] == "reversal":
        raise formats.absent("originalTransactionReference")
    return Order(pay=_pay(body))


def _pay(body: Json) -> Pay:
    debit, credit = body.get("debitParty", ()), body.get("creditParty", ())
    consent_id = formats.value_of(debit, *formats.CONSENT_KEYS)
    pay = Pay(
        purpose=PURPOSES[body["type"]],
        amount_minor=formats.minor_of(body),
        currency=body["currency"],
        payer=formats.party_of(formats.without(debit, *formats.CONSENT_KEYS) if consent_id else debit, "debitParty"),
        payee=formats.payee_of(credit, "creditParty"),
        reference=formats.value_of(credit, "consumerno") or visible_reference(body),
        consent_id=consent_id,
        code=body.get("oneTimeCode", ""),
        is_collection=body["type"] in ("merchantpay", "billpay", "withdrawal"),
    )
    if pay.payee.kind == "biller_account":
        pay.reference = visible_reference(body)
    if pay.purpose == pb.PURPOSE_INTERNATIONAL:
        abroad = body.get("internationalTransferInformation", {})
        quotation = abroad.get("quotationReference") or abroad.get("quoteId")
        if quotation is None:
            pay.payee_currency = _currency_abroad(pay, abroad.get("receivingCountry", ""))
        elif quotation_id := formats.operation_id_of(quotation):
            pay.quotation_id = quotation_id
        else:
            raise formats.unknown(formats.ERROR_FIELDS["quotation_id"])
    return pay


def visible_reference(body: Json) -> str:
    return " ".join((body.get(CALLERS_REFERENCE) or body.get("descriptionText", "")).split())[:REFERENCE_CHARACTERS_MAX]


def _currency_abroad(pay: Pay, receiving_country: str) -> str:
    """Return the currency of the receiving country, which defaults to the country of the payee's phone number."""
    country = receiving_country or country_of(normalised(pay.payee.number, pay.currency))
    if not (currency := currency_of_country(country)):
        field = "receivingCountry" if receiving_country else "creditParty"
        raise formats.refused(
            common.REASON_CURRENCY_NOT_SUPPORTED, field, "must be in a country whose currency is supported"
        )
    return currency


def type_of(kind: int, payee: Party) -> str:
    is_bill = kind == payments.PAYMENT_KIND_PAY_REQUEST and payee.kind == "paybill"
    return "billpay" if is_bill else _TYPES.get(kind, "transfer")


def fees_of(currency: str, fee_type: str, minor: int, taxes: Sequence[TaxAmount]) -> list[Json]:
    """Return one party's fee, if it has one. Its taxes are not fees of their own, because clients add the fees up."""
    if minor <= 0:
        return []
    fee: Json = {"feeType": fee_type, "feeAmount": amount_text(minor, currency), "feeCurrency": currency}
    if taxes:
        fee["taxes"] = [{"name": one.name, "amount": amount_text(one.amount_minor, currency)} for one in taxes]
    return [fee]


def _both_fees(currency: str, payment: pb.Transaction) -> list[Json]:
    return [
        *fees_of(currency, "debitParty", payment.fee_minor, payment.taxes),
        *fees_of(currency, "creditParty", payment.payee_fee_minor, payment.payee_taxes),
    ]


def with_tokens(metadata: Sequence[Json], payment: pb.Transaction) -> Json:
    """Return `metadata` with the payment's prepaid tokens in front, so that they are never cut off, or nothing."""
    tokens = formats.pairs(
        **{f"token{number}": one for number, one in enumerate(payment.tokens, 1)}, units=payment.units
    )
    return {"metadata": [*tokens, *metadata][: SCHEMAS["metadataArray"]["maxItems"]]} if tokens else {}


def transaction_object(operation: Operation) -> Json:
    """Build the GSMA transaction object from the caller's original request, completed with data from the ledger."""
    payment, context = operation.transaction, context_of(operation)
    echo, currency = context.echo, payment.currency or _NO_CURRENCY
    if context.resource == "bill_payment":
        kept = (CALLERS_REFERENCE, "currency", "requestDate", "customData", "metadata")
        echo = {"type": "billpay", "amount": echo["amountPaid"]} | {name: echo[name] for name in kept if name in echo}
    booked = {
        "amount": amount_text(payment.amount_minor, currency),
        "currency": currency,
        "debitParty": formats.identifiers_of(payment.payer),
        "creditParty": formats.identifiers_of(payment.payee),
    }
    return {
        "transactionReference": formats.reference_of(operation.operation_id)
        if operation.operation_id
        else payment.receipt,
        "transactionStatus": STATUSES[operation.state],
        "type": type_of(payment.kind, payment.payee),
        **booked,
        **(echo or non_empty(descriptionText=payment.reference, originalTransactionReference=payment.original_receipt)),
        **(booked if payment.original_payment_id else {}),  # a reversal reports the ledger's parties and amount
        **non_empty(transactionReceipt=payment.receipt, fees=_both_fees(currency, payment)),
        **formats.recipient_kyc(payment.payee),
        **with_tokens(echo.get("metadata", ()), payment),
        **dates_of(operation),
    }


async def create_quotation(call: Call) -> Response:
    """Request a payment's fee and, if it is international, its exchange rate"""
    return await call.accept(
        GsmaContext(resource="quotation", echo=echo_of(call.body)), lambda: _quotation_order(call.body)
    )


async def get_quotation(call: Call) -> Response:
    """Get a quotation"""
    return json_response(200, quotation_object(await call.operation("quotationReference", "quotation")))


def _quotation_order(body: Json) -> Order:
    currency, country = body["requestCurrency"], body.get("receivingCountry", "")
    destination = country or country_of(normalised(formats.value_of(body["creditParty"], "msisdn"), currency))
    transaction_type = body.get("type", "transfer" if destination in ("", region_of(currency)) else "inttransfer")
    if transaction_type not in PURPOSES:
        raise formats.refused(common.REASON_NOT_ALLOWED, "type", "a reversal is free, and has no quotation")
    pay = Pay(
        purpose=PURPOSES[transaction_type],
        amount_minor=formats.minor_of(body, "requestAmount", "requestCurrency"),
        currency=currency,
        payer=formats.party_of(body["debitParty"], "debitParty"),
        payee=formats.payee_of(body["creditParty"], "creditParty"),
    )
    if pay.purpose == pb.PURPOSE_INTERNATIONAL:
        pay.payee_currency = _currency_abroad(pay, country)
    return Order(quotation=pay)


def quotation_object(operation: Operation) -> Json:
    quotation = {
        "quotationReference": formats.reference_of(operation.operation_id),
        "quotationStatus": "rejected" if has_failed(operation) else STATUSES[operation.state],
        **context_of(operation).echo,
        **dates_of(operation),
    }
    if has_failed(operation):
        side = "recipient" if operation.refusal.field in ("payee", "creditParty", "receivingCountry") else "sender"
        quotation[f"{side}BlockingReason"] = operation.refusal.sentence[: formats.TEXT_CHARACTERS_MAX]
    elif operation.state == pb.STATE_COMPLETED:
        quotation |= {"availableDeliveryMethod": _DELIVERY, "quotes": [_quote(operation)]}
        quotation |= formats.recipient_kyc(operation.transaction.payee)
    return quotation


def _quote(operation: Operation) -> Json:
    payment = operation.transaction
    payee_currency = payment.payee_currency or payment.currency
    return non_empty(
        quoteId=formats.reference_of(operation.operation_id),
        sendingAmount=amount_text(payment.amount_minor, payment.currency),
        sendingCurrency=payment.currency,
        receivingAmount=amount_text(payment.payee_amount_minor or payment.amount_minor, payee_currency),
        receivingCurrency=payee_currency,
        deliveryMethod=_DELIVERY,
        fees=_both_fees(payment.currency, payment),
        fxRate=payment.rate and _rate(payment.rate),
        quoteExpiryTime=operation.expire_time_ns and time_text(operation.expire_time_ns),
    )


def _rate(rate: str) -> str:
    """Format an exchange rate, or return "" if the specification cannot represent it.

    The schema requires at least four characters and no trailing zero, which excludes a rate such as 29.
    """
    text, schema = f"{Decimal(rate).normalize():f}", SCHEMAS["fxRate"]
    return text if len(text) >= schema["minLength"] and re.fullmatch(schema["pattern"], text) else ""
