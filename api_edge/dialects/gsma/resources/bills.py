"""Implements GSMA bill companies (paybills), their bills, and bill payments."""

from __future__ import annotations

from kibubu.business.v1 import accounts_pb2 as pb
from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.operations_pb2 import PURPOSE_MERCHANT_PAYMENT, Operation, Order, Pay

from api_edge.amounts import amount_text
from api_edge.dialect_interface import Response, json_response, non_empty
from api_edge.dialects.gsma import formats
from api_edge.dialects.gsma.call import Call, list_response
from api_edge.dialects.gsma.interface import SCHEMAS, Json
from api_edge.dialects.gsma.resources.statements import LINE_STATUSES, operations_of
from api_edge.dialects.gsma.resources.transactions import with_tokens
from api_edge.dialects.gsma.states import STATUSES, GsmaContext, context_of, dates_of
from api_edge.fields import time_text
from api_edge.request import raise_refusal


async def list_companies(call: Call) -> Response:
    """List the bill companies; under an account, only those that have a bill for it"""
    party = call.party if call.identifiers else None
    query = pb.ListBillersRequest(credential=call.request.credential, account=party, window=call.window)
    response = raise_refusal(await call.request.client.billers(query))
    return list_response([_company(biller) for biller in response.billers], response)


async def get_company(call: Call) -> Response:
    """Get a bill company by its paybill number"""
    query = pb.ListBillersRequest(credential=call.request.credential, paybill=call.parameters["serviceProvider"])
    response = raise_refusal(await call.request.client.billers(query))
    if not response.billers:
        raise formats.unknown("serviceProvider")
    return json_response(200, _company(response.billers[0]))


async def list_bills(call: Call) -> Response:
    """List the bills of a company or of a customer, newest first"""
    response = raise_refusal(await call.request.client.bills(_query(call)))
    return list_response([_bill(bill) for bill in response.bills], response)


async def list_bill_payments(call: Call) -> Response:
    """List the payments of a bill, or of all bills of an account, newest first"""
    response = raise_refusal(await call.request.client.bill_payments(_query(call)))
    operations = await operations_of(call, response.entries)
    return list_response(list(map(_paid, response.entries, operations, strict=True)), response)


async def create_bill_payment(call: Call) -> Response:
    """Pay a bill; a customer must confirm on their phone"""
    if call.identifiers and _outside_biller(call) is None:
        await call.require_account(_parties(call)[0])
    return await call.accept(GsmaContext(resource="bill_payment", echo=call.body), lambda: _order(call))


def _outside_biller(call: Call) -> Party | None:
    """Return the account at an outside biller, if the path names nothing else."""
    if "billReference" in call.parameters or formats.without(call.identifiers, "serviceprovider", "consumerno"):
        return None
    party = formats.payee_of(call.identifiers, "accountId")
    return party if party.institution else None


def _parties(call: Call) -> list[Party]:
    """Return the parties in the path: the account, followed by the bill company if `serviceprovider` also names one."""
    company = formats.value_of(call.identifiers, "serviceprovider")
    others = formats.without(call.identifiers, "serviceprovider", "consumerno")
    return (
        [formats.party_of(others, "accountId"), Party(kind="paybill", number=company)]
        if company and others
        else [call.party]
    )


def _query(call: Call, account: Party | None = None) -> pb.ListBillsRequest:
    return pb.ListBillsRequest(
        credential=call.request.credential,
        account=(account or call.party) if call.identifiers else None,
        reference=call.parameters.get("billReference") or formats.value_of(call.identifiers, "consumerno"),
        window=call.window,
    )


async def _order(call: Call) -> Order:
    amount_minor, currency = formats.minor_of(call.body, "amountPaid"), call.body["currency"]
    pay = Pay(purpose=PURPOSE_MERCHANT_PAYMENT, amount_minor=amount_minor, currency=currency, is_collection=True)
    if (biller := _outside_biller(call)) is not None:
        pay.payee.CopyFrom(biller)
        return Order(pay=pay)
    account, *company = _parties(call)
    if "billReference" in call.parameters:
        response = raise_refusal(await call.request.client.bills(_query(call, account)))
        bills = [bill for bill in response.bills if not company or bill.biller.number == company[0].number]
        if len(bills) != 1:
            raise formats.refused(common.REASON_NOT_FOUND, "billReference", "must name one bill that this key can see")
        _check_amount(bills[0], pay, call.body.get("paymentType", ""))
        pay.MergeFrom(Pay(payer=bills[0].customer, payee=bills[0].biller, reference=bills[0].reference))
        return Order(pay=pay)
    pay.reference = formats.value_of(call.identifiers, "consumerno") or call.body.get("customerReference", "")
    if not pay.reference:
        raise formats.absent("customerReference")
    if not company and (await call.account()).party.kind == "paybill":
        pay.payee.CopyFrom(account)  # the path names the biller, so the business itself is the payer
    else:
        pay.MergeFrom(Pay(payer=account, payee=company[0] if company else _own_paybill(call)))
    return Order(pay=pay)


def _own_paybill(call: Call) -> Party:
    for account in call.request.key.accounts:
        if account.kind == "paybill" and account.currency == call.body["currency"]:
            return Party(kind=account.kind, number=account.number)
    raise formats.refused(
        common.REASON_MISSING, "accountId", "must name a serviceprovider, since the key has no paybill"
    )


def _due_minor(bill: pb.Bill) -> int:
    return max(bill.amount_minor - bill.paid_minor, 0)


def _check_amount(bill: pb.Bill, pay: Pay, payment_type: str) -> None:
    if pay.currency != bill.currency:
        raise formats.refused(common.REASON_CURRENCY_NOT_SUPPORTED, "currency", f"must be the bill's, {bill.currency}")
    due_minor = _due_minor(bill)
    least_minor = due_minor if payment_type == "fullpayment" else min(bill.minimum_minor, due_minor)
    if pay.amount_minor < least_minor:
        rule = f"must be at least {amount_text(least_minor, bill.currency)}"
        raise formats.refused(common.REASON_AMOUNT_TOO_SMALL, "amountPaid", rule, "underPaymentNotAllowed")
    if pay.amount_minor > due_minor:
        rule = f"must be at most what is due, {amount_text(due_minor, bill.currency)}"
        raise formats.refused(common.REASON_AMOUNT_TOO_LARGE, "amountPaid", rule, "overPaymentNotAllowed")


def _company(biller: pb.Account) -> Json:
    return {
        "serviceProvider": biller.party.number,
        "companyName": biller.name,
        "supplementaryServiceProviderDetails": formats.pairs(currency=biller.currency),
    }


def _bill(bill: pb.Bill) -> Json:
    due_minor = _due_minor(bill)
    return non_empty(
        billReference=bill.reference,
        billStatus=("partialpaid" if bill.paid_minor else "unpaid") if due_minor else "paid",
        amountDue=amount_text(due_minor, bill.currency),
        minimumAmountDue=amount_text(min(bill.minimum_minor, due_minor), bill.currency),
        currency=bill.currency,
        billdescription=bill.description,
        dueDate=bill.due_date,
        creationDate=time_text(bill.create_time_ns),
        modificationDate=time_text(bill.update_time_ns or bill.create_time_ns),
        metadata=formats.pairs(serviceProvider=bill.biller.number),
    )


def bill_payment_object(operation: Operation) -> Json:
    echo = context_of(operation).echo
    ours = formats.pairs(
        transactionReference=formats.reference_of(operation.operation_id),
        transactionReceipt=operation.transaction.receipt,
    )
    metadata = [*echo.get("metadata", ()), *ours]
    return {
        **non_empty(customerReference=operation.transaction.reference),
        **echo,
        "billPaymentStatus": STATUSES[operation.state],
        "metadata": metadata[: SCHEMAS["metadataArray"]["maxItems"]],
        **with_tokens(metadata, operation.transaction),
        **dates_of(operation),
    }


def _paid(entry: pb.Entry, operation: Operation | None) -> Json:
    line = {"billPaymentStatus": LINE_STATUSES[entry.state], "creationDate": time_text(entry.time_ns)}
    if operation is not None and context_of(operation).resource == "bill_payment":
        return bill_payment_object(operation) | line
    return line | {
        "amountPaid": amount_text(entry.amount_minor, entry.currency),
        "currency": entry.currency,
        "customerReference": entry.reference,
        "metadata": formats.pairs(transactionReference=entry.entry_id, transactionReceipt=entry.receipt),
    }
