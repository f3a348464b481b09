"""A customer pays what a merchant has requested. The requests themselves are kept by `requests.py`."""

from __future__ import annotations

from kibubu_client.phones import normalised
from node.ledger.statuses import PaymentStatus
from node.service.payments.order import OK, Order, Posting, Request
from node.service.payments.requests import PayRequests, payment_hash, problem_of
from node.service.payments.view import LedgerView


def pay(view: LedgerView, request: Request) -> Order | PaymentStatus:
    payment, requests = request.payment, PayRequests(view)
    ledger, payer = view.tariffs.ledger_of(payment.currency), normalised(payment.payer_msisdn, payment.currency)
    account = view.parties.account(ledger, "msisdn", payer)
    pay_request = requests.find(payment.original_payment_id or requests.numbered(account, payment.pay_request_number))
    if pay_request is None:
        return PaymentStatus.REQUEST_NOT_FOUND
    if pay_request.currency != payment.currency:
        return PaymentStatus.CURRENCY_DIFFERS
    if not account:
        return PaymentStatus.PAYER_NOT_FOUND
    if payer != pay_request.payer_msisdn:
        return PaymentStatus.REQUEST_NOT_FOUND  # nobody learns of somebody else's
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
        refusal=problem_of(requests.state(pay_request)) or OK,
        posting=Posting(first_id=requests.paid_id(pay_request)),
    )
    if payment.amount_minor not in (0, pay_request.amount_minor):
        order = order.refused(PaymentStatus.PAYMENT_DIFFERS_FROM_REQUEST)
    return order.refused(PaymentStatus.PAYER_IS_PAYEE) if account == payee else order
