"""Handles the Daraja requests whose result goes to a ResultURL: B2C, B2B, reversal, balance and status.

The result goes to the QueueTimeOutURL instead if the operation expired.
"""

from __future__ import annotations

import time
import uuid
from collections.abc import Mapping
from functools import partial
from typing import Any

from kibubu.business.v1 import operations_pb2 as operations
from kibubu.business.v1.accounts_pb2 import Account
from kibubu.business.v1.common_pb2 import REASON_EXPIRED, REASON_NOT_FOUND, Party
from kibubu.business.v1.keys_pb2 import RIGHT_READ
from kibubu.business.v1.operations_pb2 import Notice, Operation, Order, Pay, Reverse, Transaction

from api_edge.amounts import amount_number, amount_text
from api_edge.dialect_interface import RenderedCallback, Response, json_bytes, json_response
from api_edge.dialects.daraja import formats
from api_edge.dialects.daraja.formats import DarajaContext, Kind
from api_edge.dialects.daraja.repeats import given_key, is_retry_of_payment, submit_once
from api_edge.fields import Fields
from api_edge.refusals import RefusedError
from api_edge.request import Request
from kibubu_client.country_clock import clock_of

_STATUSES = {
    operations.STATE_PENDING: "Pending",
    operations.STATE_COMPLETED: "Completed",
    operations.STATE_FAILED: "Failed",
}

ACCEPTED = {"ResponseCode": "0", "ResponseDescription": "Accept the service request successfully."}
_B2C_COMMANDS = ("BusinessPayment", "SalaryPayment", "PromotionPayment")
_CONVERSATION_FIELDS = ("OriginalConversationID", "OriginatorConversationID")
_B2B_PAYEE_KINDS = {
    "BusinessPayBill": "paybill",
    "BusinessBuyGoods": "till",
    "BusinessPayToBulk": "short_code",
    "BusinessToBusinessTransfer": "short_code",
    "DisburseFundsToBusiness": "short_code",
    "MerchantToMerchantTransfer": "short_code",
}


def result_callback(operation: Operation) -> RenderedCallback:
    context = formats.context_of(operation)
    code, description = formats.result_of(operation, context.kind)
    result: dict[str, object] = {
        "ResultType": 0,
        "ResultCode": code,
        "ResultDesc": description,
        "OriginatorConversationID": operation.idempotency_key,
        "ConversationID": formats.conversation_id(operation),
        "TransactionID": operation.transaction.receipt,
    }
    if operation.state == operations.STATE_COMPLETED:
        is_enquiry = context.kind == "enquiry"
        parameters = _of_enquiry(operation, context) if is_enquiry else _PARAMETERS[context.kind](operation.transaction)
        result["ResultParameters"] = {"ResultParameter": _items(parameters)}
    result["ReferenceData"] = {"ReferenceItem": _references(operation, context)}
    url = context.timeout_url if operation.refusal.reason == REASON_EXPIRED else ""
    return RenderedCallback(json_bytes({"Result": result}), url=url)


def _items(values: Mapping[str, object]) -> list[dict[str, object]]:
    return [{"Key": key, "Value": value} for key, value in values.items()]


def _references(operation: Operation, context: DarajaContext) -> object:
    """Return the ReferenceItem, which Daraja sends as a list for B2B and as a single item otherwise."""
    item = {"Occasion": context.occasion} if context.occasion else {"QueueTimeoutURL": context.timeout_url}
    if context.kind == "b2b":
        return _items({"BillReferenceNumber": operation.order.pay.reference, **item})
    return _items(item)[0]


def _balance_line(name: str, currency: str, current_minor: int, available_minor: int, reserved_minor: int = 0) -> str:
    amounts = (amount_text(minor, currency) for minor in (current_minor, available_minor, reserved_minor, 0))
    return "|".join((f"{name} Account", currency, *amounts))


def _balance_after(paid: Transaction) -> str:
    """Format the balance after a payment, or return "" if the key may not read it."""
    is_known = paid.HasField("balance_minor")
    return _balance_line("Utility", paid.currency, paid.balance_minor, paid.balance_minor) if is_known else ""


def _of_enquiry(operation: Operation, context: DarajaContext) -> Mapping[str, object]:
    names = map(formats.public_name, operation.order.notice.parties)
    return context.parameters | dict(zip(("DebitPartyName", "CreditPartyName"), names, strict=False))


def _of_b2c(paid: Transaction) -> dict[str, object]:
    funds = amount_number(paid.balance_minor, paid.currency) if paid.HasField("balance_minor") else ""
    return {
        "TransactionAmount": amount_number(paid.amount_minor, paid.currency),
        "TransactionReceipt": paid.receipt,
        "ReceiverPartyPublicName": formats.public_name(paid.payee),
        "TransactionCompletedDateTime": f"{clock_of(paid.currency).local(paid.pay_time_ns):%d.%m.%Y %H:%M:%S}",
        "B2CUtilityAccountAvailableFunds": funds,
        "B2CWorkingAccountAvailableFunds": amount_number(0, paid.currency),
        "B2CRecipientIsRegisteredCustomer": "N" if paid.payee.institution else "Y",
        "B2CChargesPaidAccountAvailableFunds": amount_number(0, paid.currency),
    }


def _of_b2b(paid: Transaction) -> dict[str, object]:
    return {
        "Amount": amount_text(paid.amount_minor, paid.currency),
        "DebitPartyAffectedAccountBalance": _balance_after(paid),
        "TransCompletedTime": str(formats.timestamp(paid.pay_time_ns, paid.currency)),
        "DebitPartyCharges": amount_text(paid.fee_minor, paid.currency),
        "ReceiverPartyPublicName": formats.public_name(paid.payee),
        "Currency": paid.currency,
    }


def _of_reversal(paid: Transaction) -> dict[str, object]:
    return {
        "DebitAccountBalance": _balance_after(paid),
        "Amount": amount_number(paid.amount_minor, paid.currency),
        "TransCompletedTime": formats.timestamp(paid.pay_time_ns, paid.currency),
        "OriginalTransactionID": paid.original_receipt,
        "Charge": amount_number(paid.fee_minor, paid.currency),
        "CreditPartyPublicName": formats.public_name(paid.payee),
        "DebitPartyPublicName": formats.public_name(paid.payer),
    }


_PARAMETERS = {"b2c": _of_b2c, "b2b": _of_b2b, "reversal": _of_reversal}


def balance_result(account: Account, now_ns: int) -> dict[str, str | int]:
    """Return the parameters of a balance result.

    A short code has only one account in Kibubu. It is reported as Daraja's Utility account, through which payments
    flow, and the other accounts are zero.
    """
    currency, balance = account.currency, account.balance
    lines = (
        *(_balance_line(name, currency, 0, 0) for name in ("Working", "Float")),
        _balance_line("Utility", currency, balance.current_minor, balance.available_minor, balance.reserved_minor),
        *(_balance_line(name, currency, 0, 0) for name in ("Charges Paid", "Organization Settlement")),
    )
    return {"AccountBalance": "&".join(lines), "BOCompletedTime": formats.timestamp(now_ns, currency)}


def status_result(original: Operation) -> dict[str, str | int]:
    """Return a status query's result. A context is never erased, so `_of_enquiry` adds the parties' names later."""
    paid = original.transaction
    is_reversed = 0 < paid.amount_minor <= paid.returned_minor
    parameters: dict[str, str | int] = {
        "ReceiptNo": paid.receipt,
        "TransactionStatus": "Reversed" if is_reversed else _STATUSES[original.state],
        "TransactionReason": original.refusal.sentence,
        "OriginatorConversationID": original.idempotency_key,
        "ConversationID": formats.conversation_id(original) if original.operation_id else "",
    }
    if paid.receipt:
        parameters |= {
            "Amount": amount_text(paid.amount_minor, paid.currency),
            "DebitPartyName": paid.payer.number,
            "CreditPartyName": paid.payee.number,
            "DebitPartyCharges": amount_text(paid.fee_minor, paid.currency),
            "InitiatedTime": formats.timestamp(original.create_time_ns or paid.pay_time_ns, paid.currency),
            "FinalisedTime": formats.timestamp(original.end_time_ns or paid.pay_time_ns, paid.currency),
        }
    return parameters


async def b2c(request: Request) -> Response:
    fields = request.fields()
    formats.choice(fields, "CommandID", _B2C_COMMANDS)
    pay = _pay(request, fields, operations.PURPOSE_PAY_OUT, _remarks(fields))
    pay.payee.CopyFrom(Party(kind="msisdn", number=fields.phone("PartyB", pay.currency)))
    return await _move(request, fields, "b2c", Order(pay=pay), _terms(pay))


async def b2b(request: Request) -> Response:
    fields = request.fields()
    kind = _B2B_PAYEE_KINDS[formats.choice(fields, "CommandID", _B2B_PAYEE_KINDS)]
    reference = fields.text("AccountReference", None if kind == "paybill" else _remarks(fields), or_number=True)
    pay = _pay(request, fields, operations.PURPOSE_MERCHANT_PAYMENT, reference)
    pay.payee.CopyFrom(Party(kind=kind, number=fields.text("PartyB", or_number=True)))
    return await _move(request, fields, "b2b", Order(pay=pay), _terms(pay))


async def reversal(request: Request) -> Response:
    fields = request.fields()
    account = formats.own_account(request, fields, "ReceiverParty")
    currency = account.currency
    receipt, amount_minor = fields.text("TransactionID").upper(), fields.amount_minor("Amount", currency)
    order = Order(reverse=Reverse(receipt=receipt, amount_minor=amount_minor, currency=currency))
    return await _move(request, fields, "reversal", order, [receipt, amount_minor], account.number)


async def balance(request: Request) -> Response:
    fields = request.fields()
    own = formats.own_account(request, fields, "PartyA")
    account = await request.account(formats.party_of(own), own.currency, needs_balance=True)
    return await _report(request, fields, Order(notice=Notice()), balance_result(account, time.time_ns()))


async def status(request: Request) -> Response:
    fields = request.fields()
    try:
        original = await _original(request, fields)
    except RefusedError as error:
        if error.refusal.reason != REASON_NOT_FOUND:
            raise
        return await _report(request, fields, Order(refused=error.refusal), {})
    paid = original.transaction
    notice = Notice(parties=[paid.payer, paid.payee] if paid.receipt else [])
    return await _report(request, fields, Order(notice=notice), status_result(original))


async def _original(request: Request, fields: Fields) -> Operation:
    """Find the operation that a status query refers to, trying each identifier that the query gives.

    Client libraries require TransactionID, so callers often send a placeholder in it.
    """
    references = [fields.text(name, or_number=True) for name in _CONVERSATION_FIELDS if name in fields]
    lookups: list[dict[str, Any]] = []
    if "TransactionID" in fields or not references:
        lookups.append({"receipt": fields.text("TransactionID")})
    for reference in references:
        operation_id = formats.operation_id_in(reference)
        lookups.append({"operation_id": operation_id} if operation_id else {"idempotency_key": reference})
    for lookup in lookups[:-1]:
        if (operation := await request.find_operation(**lookup)) is not None:
            return operation
    return await request.operation(**lookups[-1])


def _pay(request: Request, fields: Fields, purpose: operations.Purpose.ValueType, reference: str) -> Pay:
    account = formats.own_account(request, fields, "PartyA")
    return Pay(
        purpose=purpose,
        payer=formats.party_of(account),
        amount_minor=fields.amount_minor("Amount", account.currency),
        currency=account.currency,
        reference=reference,
    )


def _terms(pay: Pay) -> list[object]:
    return [pay.payer.number, pay.payee.kind, pay.payee.number, pay.amount_minor, pay.reference]


def _remarks(fields: Fields) -> str:
    return fields.text("Remarks", "", or_number=True)


def _context(request: Request, fields: Fields, kind: Kind, parameters: dict[str, str | int]) -> DarajaContext:
    timeout_url = fields.url("QueueTimeOutURL", "")
    # Daraja uses both spellings
    occasion = fields.text("Occasion" if "Occasion" in fields else "Occassion", "", or_number=True)
    return DarajaContext(kind, request.checked_url(timeout_url, "QueueTimeOutURL"), occasion, parameters)


async def _move(
    request: Request, fields: Fields, kind: Kind, order: Order, terms: list[object], short_code: str = ""
) -> Response:
    """Submit a payment or reversal and return Daraja's acknowledgement.

    Retries are compared without SecurityCredential, because client libraries encrypt it again for each attempt.
    """
    url, context = fields.url("ResultURL"), _context(request, fields, kind, {})
    content = json_bytes([kind, *terms, fields.text("CommandID", ""), _remarks(fields), context.occasion, url])

    submit = partial(
        request.submit, order, callback_url=url, callback_field="ResultURL", context=json_bytes(context),
        content=content, short_code=short_code,
    )  # fmt: skip
    is_retry = partial(is_retry_of_payment, time.time_ns())
    return _accepted(await submit_once(request, given_key(request, fields), content, submit, is_retry))


async def _report(request: Request, fields: Fields, order: Order, parameters: dict[str, str | int]) -> Response:
    """Submit an enquiry's result as an operation, so that it is delivered as a callback.

    An enquiry moves no money, so each one gets a new idempotency key and a fresh result.
    """
    context = json_bytes(_context(request, fields, "enquiry", parameters))
    answer = await request.submit(
        order, str(uuid.uuid4()), callback_url=fields.url("ResultURL"), callback_field="ResultURL", context=context,
        rights=[RIGHT_READ],
    )  # fmt: skip
    return _accepted(answer.operation)


def _accepted(operation: Operation) -> Response:
    ids = {"ConversationID": formats.conversation_id(operation), "OriginatorConversationID": operation.idempotency_key}
    return json_response(200, ids | ACCEPTED)
