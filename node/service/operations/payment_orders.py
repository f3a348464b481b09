"""Builds and checks the payment order of an API operation, whether an API key or the customer's PIN authorises it.

Several kinds of API order share the checks, each of which raises RefusedError.

The first leg has the operation's ID, so the ledger accepts at most one payment per operation, on any leader.
"""

from __future__ import annotations

import dataclasses
import unicodedata
from collections.abc import Callable
from datetime import date

from kibubu.business.v1.common_pb2 import REASON_INVALID
from kibubu.business.v1.operations_pb2 import Operation, Transaction
from kibubu.payments.v1.payments_pb2 import Payment
from kibubu.payments.v1.payments_pb2 import PaymentKind as KindNumber
from msgspec.structs import replace

from kibubu_client.currencies import CURRENCIES
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import KINDS, terms_for_payee
from node.payments.plan import content_hash
from node.service.operations.personal_data import current_name
from node.service.operations.refusals import RefusedError, refused_by
from node.service.payments import screening
from node.service.payments.extensions import ORDER_MAKERS
from node.service.payments.history import reference_beginning
from node.service.payments.order import Order, Posting, Request
from node.service.payments.stages.pricing import BEARER_IS_CHOSEN
from node.service.payments.stages.validation import refusal_of_parties
from node.service.payments.view import LedgerView

_YEARS = range(1970, 2200)  # Times in these years fit into 64 bits.


def content_hash_of(operation: Operation) -> int:
    if operation.request_number:  # the hash of any payment request, by which the feed links a refused payment to it
        made = operation.transaction
        reference = reference_beginning(made.reference)
        return request_payment_hash(operation.operation_id, made.payer.number, 0, made.currency, reference)
    return int.from_bytes(operation.operation_id[:8], "big")


def order_of(view: LedgerView, operation: Operation, payment_id: int) -> Order | PaymentStatus:
    order = _order(view, operation, payment_id)
    first_id = int.from_bytes(operation.operation_id, "big")
    return screening.with_blocks(view, first_id, order) if isinstance(order, Order) else order


def _order(view: LedgerView, operation: Operation, payment_id: int) -> Order | PaymentStatus:
    transaction = operation.transaction
    payer, payee = transaction.payer, transaction.payee
    terms, payer_account = terms_for_payee(transaction.kind, payee.kind), payer.account_number
    first_id, content_hash = int.from_bytes(operation.operation_id, "big"), content_hash_of(operation)
    if terms.reference_is_payment or terms.ends_abroad or terms.has_outside_party:
        make = _outgoing if terms.has_outside_party else _remittance if terms.ends_abroad else _reversal
        order = make(view, operation, payment_id)
        if isinstance(order, PaymentStatus):
            return order
        if order.payer_account != payer_account:
            return PaymentStatus.PAYER_NOT_FOUND  # The phone number has since moved to another account.
        return replace(order, content_hash=content_hash, posting=replace(order.posting, first_id=first_id))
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
        reference=reference_beginning(transaction.reference).encode(),
        posting=Posting(first_id=first_id),
        whole_reference=transaction.reference,
    )


def outgoing_payment(transaction: Transaction) -> Payment:
    """Return the payment of a transaction whose payee is at another institution."""
    payee = transaction.payee
    return Payment(
        kind=KindNumber.ValueType(transaction.kind), payer=transaction.payer.number, payee=payee.number,
        institution=payee.institution, amount_minor=transaction.amount_minor, currency=transaction.currency,
        reference=reference_beginning(transaction.reference), quote=transaction.quote,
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


def request_payment_hash(
    pay_request_id: bytes, payer_msisdn: str, amount_minor: int, currency: str, reference: str
) -> int:
    return content_hash(PaymentKind.PAY_REQUEST, payer_msisdn, pay_request_id.hex(), amount_minor, currency, reference)


def check_currency(view: LedgerView, currency: str) -> None:
    if not view.tariffs.ledger_of(currency):
        error = refused_by(PaymentStatus.CURRENCY_DIFFERS)
        if currency in CURRENCIES:
            error.refusal.sentence = f"the operator has no tariff for {currency}, so no payment can be made in it"
        raise error


def with_plain_spaces(text: str) -> str:
    """Replace no-break spaces and other Unicode spaces, which web pages produce, with ordinary spaces."""
    if text.isascii():
        return text
    return "".join(" " if unicodedata.category(character) == "Zs" else character for character in text)


def check_possible(view: LedgerView, transaction: Transaction, now_ns: int, flags_of: Callable[[int], int]) -> None:
    """Raise RefusedError if the payment could never succeed, so that nobody is asked to approve it."""
    payer, payee = transaction.payer.account_number, (named := transaction.payee).account_number
    terms = terms_for_payee(transaction.kind, named.kind)
    if payer == payee:
        raise refused_by(PaymentStatus.PAYER_IS_PAYEE)
    if terms.payer_kinds and view.store.account_kind(payer) not in terms.payer_kinds:
        raise refused_by(terms.not_of_payer_kind)
    if status := refusal_of_parties(view, terms, flags_of(payer), [flags_of(payee), view.store.account_kind(payee)]):
        raise refused_by(status)
    kind = terms.priced_as or terms.kind
    tariff = view.tariffs.in_force(view.tariffs.ledger_of(transaction.currency), now_ns)
    if tariff is None or kind not in tariff.tables:
        raise refused_by(PaymentStatus.TARIFF_MISSING)
    bearer = view.parties.bearer(payee) if kind in BEARER_IS_CHOSEN else ""
    if tariff.fee(kind, transaction.amount_minor, bearer) is None:
        error = refused_by(PaymentStatus.AMOUNT_OUTSIDE_TARIFF)
        if transaction.amount_minor <= tariff.tables[kind].uppers_minor[-1]:
            small = refused_by(PaymentStatus.AMOUNT_UNDER_TIER_MINIMUM).refusal
            error.refusal.reason, error.refusal.gsma_code = small.reason, small.gsma_code
        raise error


def read_day(text: str, field: str) -> str:
    """Validate a date and return it in ISO format, which sorts as text. An empty string stays empty."""
    try:
        day = date.fromisoformat(text)
    except ValueError:
        day = date.min
    if text and day.year not in _YEARS:
        raise RefusedError(
            REASON_INVALID, field, f"must be a date in the years {_YEARS[0]} to {_YEARS[-1]}, such as 2027-01-31"
        )
    return text and day.isoformat()
