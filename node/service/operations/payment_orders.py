"""Builds the payment order of an API operation, whether an API key or the customer's PIN authorises it.

The first leg has the operation's ID, so the ledger accepts at most one payment per operation, on any leader.
"""

from __future__ import annotations

import dataclasses

from kibubu.business.v1.operations_pb2 import Operation, Transaction
from kibubu.payments.v1.payments_pb2 import Payment
from kibubu.payments.v1.payments_pb2 import PaymentKind as KindNumber
from msgspec.structs import replace

from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import KINDS, KindTerms, terms_for_payee
from node.payments.plan import content_hash
from node.service.operations.party_names import current_name
from node.service.payments import named_parties
from node.service.payments.extensions import ORDER_MAKERS
from node.service.payments.long_references import beginning
from node.service.payments.order import Order, Posting, Request
from node.service.payments.view import LedgerView


def content_hash_of(operation: Operation) -> int:
    if operation.request_number:  # the hash of any payment request, by which the feed links a refused payment to it
        return operation_hash(operation)
    return int.from_bytes(operation.operation_id[:8], "big")


def order_of(view: LedgerView, operation: Operation, payment_id: int) -> Order | PaymentStatus:
    order = _order(view, operation, payment_id)
    first_id = int.from_bytes(operation.operation_id, "big")
    return named_parties.with_blocks(view, first_id, order) if isinstance(order, Order) else order


def _order(view: LedgerView, operation: Operation, payment_id: int) -> Order | PaymentStatus:
    transaction = operation.transaction
    terms, payer_account = terms_of_transaction(transaction), transaction.payer.account_number
    first_id, content_hash = int.from_bytes(operation.operation_id, "big"), content_hash_of(operation)
    if terms.reference_is_payment or terms.ends_abroad or terms.has_outside_party:
        make = _outgoing if terms.has_outside_party else _remittance if terms.ends_abroad else _reversal
        order = make(view, operation, payment_id)
        if isinstance(order, PaymentStatus):
            return order
        if order.payer_account != payer_account:
            return PaymentStatus.PAYER_NOT_FOUND  # The phone number has since moved to another account.
        return replace(order, content_hash=content_hash, posting=replace(order.posting, first_id=first_id))
    payee = transaction.payee
    return Order(
        payment_id=payment_id,
        terms=terms,
        ledger=view.tariffs.ledger_of(transaction.currency),
        content_hash=content_hash,
        signer_account=payer_account,
        payer_account=payer_account,
        payee_account=payee.account_number,
        payee_name=current_name(view, payee),
        amount_minor=transaction.amount_minor,
        reference=beginning(transaction.reference).encode(),
        posting=Posting(first_id=first_id),
        whole_reference=transaction.reference,
    )


def terms_of_transaction(transaction: Transaction) -> KindTerms:
    return terms_for_payee(transaction.kind, transaction.payee.kind)


def outgoing_payment(transaction: Transaction) -> Payment:
    """Return the payment of a transaction whose payee is at another institution."""
    payee = transaction.payee
    return Payment(
        kind=KindNumber.ValueType(transaction.kind), payer=transaction.payer.number, payee=payee.number,
        institution=payee.institution, amount_minor=transaction.amount_minor, currency=transaction.currency,
        reference=beginning(transaction.reference), quote=transaction.quote,
    )  # fmt: skip


def _outgoing(view: LedgerView, operation: Operation, payment_id: int) -> Order | PaymentStatus:
    transaction = operation.transaction
    terms = dataclasses.replace(KINDS[transaction.kind], payer_keys=(transaction.payer.kind,))
    request = Request(payment_id, terms, outgoing_payment(transaction), is_quote=not transaction.quote)
    return ORDER_MAKERS[terms.kind](view, request)


def _remittance(view: LedgerView, operation: Operation, payment_id: int) -> Order | PaymentStatus:
    """Build an international transfer's order. Without a quotation, it uses the current rate."""
    transaction = operation.transaction
    payment = Payment(
        payer=transaction.payer.number, payee=f"+{transaction.payee.number}", amount_minor=transaction.amount_minor,
        currency=transaction.currency, payee_currency=transaction.payee_currency, quote=transaction.quote,
    )  # fmt: skip
    terms = dataclasses.replace(KINDS[transaction.kind], payer_keys=(transaction.payer.kind,))
    order = ORDER_MAKERS[terms.kind](view, Request(payment_id, terms, payment, is_quote=not transaction.quote))
    quote = order.promise.quote if isinstance(order, Order) else None
    if quote is not None and quote.payee_account != transaction.payee.account_number:
        return PaymentStatus.PAYEE_NOT_FOUND
    return order


def _reversal(view: LedgerView, operation: Operation, payment_id: int) -> Order | PaymentStatus:
    """Build a reversal's order. A request without an amount claims as much as the receiver still has."""
    transaction = operation.transaction
    gives_back = transaction.payer.account_number == operation.account_number
    own = transaction.payer if gives_back else transaction.payee
    payment = Payment(
        payer=own.number, currency=transaction.currency, original_payment_id=transaction.original_payment_id,
        amount_minor=transaction.amount_minor if gives_back else operation.order.reverse.amount_minor,
    )  # fmt: skip
    terms = dataclasses.replace(KINDS[transaction.kind], payer_keys=(own.kind,))
    order = ORDER_MAKERS[terms.kind](view, Request(payment_id, terms, payment))
    is_foreign = isinstance(order, Order) and order.signer_account != operation.account_number
    return PaymentStatus.PAYER_NOT_FOUND if is_foreign else order


def operation_hash(operation: Operation) -> int:
    """Return `payment_hash(request_of(operation), 0)` without building the request."""
    made = operation.transaction
    return request_payment_hash(operation.operation_id, made.payer.number, 0, made.currency, beginning(made.reference))


def request_payment_hash(
    pay_request_id: bytes, payer_msisdn: str, amount_minor: int, currency: str, reference: str
) -> int:
    number = f"{int.from_bytes(pay_request_id, 'big'):032x}"
    return content_hash(PaymentKind.PAY_REQUEST, payer_msisdn, number, amount_minor, currency, reference)
