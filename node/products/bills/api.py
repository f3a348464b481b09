"""Carries out the API order with which a biller presents or corrects a bill."""

from __future__ import annotations

from kibubu.business.v1.accounts_pb2 import Bill, PresentBill, StoredBill
from kibubu.business.v1.common_pb2 import REASON_INVALID, REASON_WRONG_STATE, Party
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, Operation

from node.ledger.records import REFERENCE_BYTES_MAX
from node.products.bills.records import BILL, BILLERS, BILLS, bill_key, business_key
from node.service.api_keys.keys import ApiKey
from node.service.limits import BILL_DESCRIPTION_CHARACTERS_MAX
from node.service.operations import parties
from node.service.operations.kinds import OrderKind
from node.service.operations.payment_orders import read_day, with_plain_spaces
from node.service.operations.refusals import RefusedError
from node.service.operations.stored import Draft
from node.service.payments.view import LedgerView


class PresentBillKind(OrderKind):
    def __init__(self, view: LedgerView) -> None:
        self._view = view

    def begin(self, draft: Draft, key: ApiKey, operation: Operation) -> None:
        parties.require(key, RIGHT_COLLECT)
        bill = self._bill(key, operation.order.present_bill)
        name = bill_key(bill.biller.account_number, bill.reference.encode())
        before = draft.read(BILL, name)
        if before is None:
            _index(draft, bill, name, key.business)
        elif before.bill.customer.account_number != bill.customer.account_number:
            raise RefusedError(REASON_WRONG_STATE, "reference", "another customer's bill already uses this reference")
        bill.create_time_ns, bill.update_time_ns = before.bill.create_time_ns if before else draft.now_ns, draft.now_ns
        draft.append_unnamed(BILL, name, StoredBill(bill=bill))
        operation.state, operation.account_number = STATE_COMPLETED, bill.biller.account_number
        operation.bill.CopyFrom(bill)

    def _bill(self, key: ApiKey, order: PresentBill) -> Bill:
        order.reference = with_plain_spaces(order.reference)
        _check(order)
        named = order.biller if order.biller.number else Party(kind="paybill")
        biller = parties.require_own_account(self._view, key, named, order.currency, "biller")
        if biller.kind != "paybill":
            raise RefusedError(REASON_INVALID, "biller", "must be a paybill")
        currency = parties.currency_of(self._view, biller.account_number)
        return Bill(
            biller=biller,
            customer=parties.require_account(self._view, key, order.customer, currency, "customer"),
            reference=order.reference.strip(),
            amount_minor=order.amount_minor,
            currency=currency,
            minimum_minor=order.minimum_minor,
            due_date=read_day(order.due_date, "due_date"),
            description=order.description,
        )


def _check(order: PresentBill) -> None:
    if not order.customer.number:
        raise RefusedError(REASON_INVALID, "customer", "is required")
    if not 0 < len(order.reference.strip().encode()) <= REFERENCE_BYTES_MAX or not order.reference.isprintable():
        raise RefusedError(
            REASON_INVALID, "reference", f"must be 1 to {REFERENCE_BYTES_MAX} bytes of printable characters"
        )
    if order.amount_minor < 0:
        raise RefusedError(REASON_INVALID, "amount_minor", "must not be negative")
    if not 0 <= order.minimum_minor <= order.amount_minor:
        raise RefusedError(REASON_INVALID, "minimum_minor", "must be between 0 and the bill's amount")
    if len(order.description) > BILL_DESCRIPTION_CHARACTERS_MAX:
        raise RefusedError(
            REASON_INVALID, "description", f"must have at most {BILL_DESCRIPTION_CHARACTERS_MAX} characters"
        )


def _index(draft: Draft, bill: Bill, name: str, business: str) -> None:
    biller, customer = bill.biller.account_number, bill.customer.account_number
    of_customer = str(customer), bill_key(customer, bill.reference.encode()), business_key(customer, business)
    for key in dict.fromkeys((str(biller), name, *of_customer)):
        draft.append(BILLS, key, name)
    if draft.read(BILLERS, f"{customer}/{biller}") is None:
        draft.put(BILLERS, f"{customer}/{biller}", "")
        draft.append(BILLERS, str(customer), str(biller))
