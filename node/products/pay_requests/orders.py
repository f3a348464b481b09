"""Builds the order with which a customer pays a merchant's request. records.py stores the requests."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from itertools import compress

from kibubu.business.v1.operations_pb2 import Operation
from kibubu.payments.v1.payments_pb2 import Payment, PayRequest
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger.statuses import PaymentStatus
from node.payments.kinds import CHECK_BALANCE, PIN_ALONE
from node.payments.plan import content_hash, derived_id
from node.products.pay_requests.records import REFUSED, PayRequests, payment_hash, request_of
from node.service.operations import payment_orders, stored
from node.service.payments.order import Order, Posting, Request, Signing
from node.service.payments.view import LedgerView

_NO_TRY = frozenset({
    PaymentStatus.PAYMENT_CHALLENGED, PaymentStatus.SAME_PAYMENT_WAS_JUST_MADE, PaymentStatus.PRICE_HAS_CHANGED,
    PaymentStatus.PAYMENT_DIFFERS_FROM_REQUEST, PaymentStatus.REQUEST_ALREADY_PAID, PaymentStatus.REQUEST_WAS_DECLINED,
    PaymentStatus.REQUEST_EXPIRED,
})  # fmt: skip
"""The refusals that do not end an operation, because the customer is prompted again or it had already ended."""


def pay(view: LedgerView, request: Request) -> Order | PaymentStatus:
    payment, requests = request.payment, PayRequests(view)
    ledger = view.tariffs.ledger_of(payment.currency)
    payer, account = view.parties.caller(ledger, (), payment, request.first_caller)
    found = requests.find_stored(payment.original_payment_id or requests.numbered(account, payment.pay_request_number))
    if found is None:
        return PaymentStatus.REQUEST_NOT_FOUND
    pay_request = request_of(found) if isinstance(found, Operation) else found
    if pay_request.currency != payment.currency:
        return PaymentStatus.CURRENCY_DIFFERS
    if not account:
        return PaymentStatus.PAYER_NOT_FOUND
    if payer != pay_request.payer_msisdn or pay_request.payer_account not in (0, account):
        return PaymentStatus.REQUEST_NOT_FOUND  # Do not reveal another customer's request.
    if isinstance(found, Operation):
        return _of_operation(view, requests, request, found, pay_request)
    payee = requests.merchant_account(pay_request)
    order = Order(
        payment_id=request.payment_id,
        terms=requests.terms_for(payee),
        ledger=ledger,
        content_hash=payment_hash(pay_request, payment.amount_minor),
        signer_account=account,
        payer_account=account,
        payee_account=payee,
        payee_name=view.parties.name_of(payee),
        amount_minor=pay_request.amount_minor,
        reference=pay_request.reference.encode(),
        refusal=requests.problem(pay_request),
        # The request may end while the payee validates the payment.
        signing=Signing(recheck=partial(requests.problem, pay_request)),
        posting=Posting(first_id=requests.paid_id(pay_request)),
    )
    if payment.amount_minor not in (0, pay_request.amount_minor):
        order = order.refused(PaymentStatus.PAYMENT_DIFFERS_FROM_REQUEST)
    return order.refused(PaymentStatus.PAYER_IS_PAYEE) if account == payee else order


def _of_operation(
    view: LedgerView, requests: PayRequests, request: Request, operation: Operation, due: PayRequest
) -> Order | PaymentStatus:
    order = payment_orders.order_of(view, operation, request.payment_id)
    if isinstance(order, PaymentStatus):
        return order
    if request.payment.amount_minor not in (0, due.amount_minor):
        order = order.refused(PaymentStatus.PAYMENT_DIFFERS_FROM_REQUEST)
    if request.is_quote:
        requester = operation.transaction.requester
        promise = replace(order.promise, requester=(requester.name, requester.number))
        return replace(order, promise=promise).refused(requests.problem(due))
    return _signed(requests, operation, order)


def open_orders(view: LedgerView, payments: Sequence[Payment]) -> dict[int, Order]:
    """Return by index the orders that `pay` would build for approvals of merchants' open API requests."""
    requests, now_ns, found = PayRequests(view), view.time_ns(), {}
    callers = [view.parties.caller(view.tariffs.ledger_of(one.currency), (), one, 0) for one in payments]
    ids = [
        one.original_payment_id or requests.numbered(account, one.pay_request_number)
        for one, (_, account) in zip(payments, callers, strict=True)
    ]
    for at, operation in enumerate(map(stored.read_all(view.store, ids).get, ids)):
        if operation is not None and operation.request_number and now_ns < operation.expire_time_ns:
            due, payment = operation.transaction, payments[at]
            is_own = callers[at] == ((payer := due.payer).number, payer.account_number)
            is_same = payment.currency == due.currency and payment.amount_minor in (0, due.amount_minor)
            if is_own and is_same and due.kind == payment.kind and not stored.is_final(operation):
                found[at] = operation
    orders = {}
    for at in compress(found, requests.are_unanswered([ids[at] for at in found])):
        order = payment_orders.order_of(view, found[at], int.from_bytes(payments[at].payment_id))
        if isinstance(order, Order) and not order.refusal and not order.posting.waits_as:
            orders[at] = _signed(requests, found[at], order)
    return orders


def _signed(requests: PayRequests, operation: Operation, order: Order) -> Order:
    number = order.posting.first_id
    signing = Signing(
        claim=number, recheck=lambda: requests.problem(request_of(operation)), if_refused=partial(_ending, number)
    )
    return replace(order, signing=signing)


def _ending(number: int, status: PaymentStatus) -> raft_pb2.Command | None:
    if status in _NO_TRY:
        return None
    return REFUSED.put(number, status, request_id=derived_id(number, "refused"), replaces_version=0)


def pin_of_merchant(view: LedgerView, request: PayRequest) -> Order | PaymentStatus:
    """Return the order that checks the merchant's PIN. The attempt is counted and logged once per request ID."""
    account = PayRequests(view).merchant_account(request)
    if not account:
        return PaymentStatus.PAYEE_NOT_FOUND
    number = derived_id(int.from_bytes(request.pay_request_id, "big"), "signed")
    content = content_hash(
        CHECK_BALANCE.kind, request.merchant, request.payer_msisdn, request.amount_minor, request.currency,
        request.reference,
    )  # fmt: skip
    return Order(number, PIN_ALONE, view.tariffs.ledger_of(request.currency), content, account, account)
