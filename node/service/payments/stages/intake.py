"""Intake: turns a request into an Order, by the rules of its payment kind.

A status is returned instead if there is no account under which the refusal could be logged.
"""

from __future__ import annotations

from collections.abc import Mapping

from kibubu.payments.v1 import payments_pb2
from msgspec.structs import replace

from node.ledger.records import answered_id
from node.ledger.statuses import PaymentStatus
from node.payments.kinds import KINDS
from node.service.payments import challenges, plain_orders, recent_payees
from node.service.payments.extensions import ORDER_MAKERS
from node.service.payments.history import id_of
from node.service.payments.order import Order, Request, Signing
from node.service.payments.stages.outcome import refusal
from node.service.payments.view import LedgerView
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import StoredPayment

_FOR_EVER_NS = 1 << 63


def order_or_result(
    view: LedgerView, request: payments_pb2.MakePaymentRequest, payment: payments_pb2.Payment, used: Mapping[int, int]
) -> Order | payments_pb2.Outcome | InvalidRequestError:
    """Return the request's order, or the refusal or error that explains why it has none.

    `used` maps IDs that are known to be new to 0, which saves their look-up.
    """
    try:
        payment_id = id_from_bytes(payment.payment_id, "payment.payment_id")
        first = view.store.lookup_payment(payment_id) if used.get(payment_id) != 0 else None
        order = order_of(view, payment_id, payment, request.secret, request.answer, first)
    except InvalidRequestError as error:
        return error
    return order if isinstance(order, Order) else refusal(order)


def order_of(
    view: LedgerView, payment_id: int, payment: payments_pb2.Payment, secret: str = "", answer: str = "",
    first: StoredPayment | None = None,
) -> Order | PaymentStatus:  # fmt: skip
    """Build an order. Raises InvalidRequestError.

    `answer` answers a step-up challenge for this payment. `first` is the payment that already has the ID.
    """
    if answer:
        order = _answered(view, payment_id, payment, answer)
    else:
        order = _by_kind(view, payment_id, payment, secret, first=first)
    if isinstance(order, PaymentStatus):
        return order
    order = with_conditions(order, payment)
    if order.terms.reference_needed and payment.save_biller and not order.refusal:
        return recent_payees.with_biller_saved(view, order)
    return order


def with_conditions(order: Order, payment: payments_pb2.Payment) -> Order:
    """Add what the payer was quoted and has agreed to."""
    if payment.HasField("quoted_fee_minor"):
        order = replace(order, promise=replace(order.promise, fee_max_minor=payment.quoted_fee_minor))
    if payment.borrow_max_minor:
        borrowing = (
            payment.borrow_max_minor, payment.borrow_fee_max_minor, payment.borrow_daily_fee_max_minor,
            payment.borrow_terms_number,
        )  # fmt: skip
        order = replace(order, promise=replace(order.promise, borrowing=borrowing))
    if payment.quoted_payee_account not in (0, order.payee_account):  # The number has changed hands since the quote.
        order = order.refused(PaymentStatus.QUOTE_HAS_EXPIRED)
    if payment.question_max > order.question_max:
        order = replace(order, question_max=payment.question_max)
    if payment.refuse_repeat or payment.again:
        known_until_ns = (payment.as_of_ns or _FOR_EVER_NS) if payment.again else 0
        order = replace(order, refuses_repeat=payment.refuse_repeat, known_until_ns=known_until_ns)
    return order


def order_to_quote(view: LedgerView, payment: payments_pb2.Payment) -> Order | PaymentStatus:
    """Build the order for a quote. It is never logged, so its ID does not matter."""
    return _by_kind(view, 1, payment, is_quote=True)


def _by_kind(
    view: LedgerView, payment_id: int, payment: payments_pb2.Payment, secret: str = "", *, is_quote: bool = False,
    first: StoredPayment | None = None,
) -> Order | PaymentStatus:  # fmt: skip
    terms = KINDS.get(payment.kind)
    if payment_id == 0:
        return PaymentStatus.PAYMENT_ID_MUST_NOT_BE_ZERO
    if terms is None:
        return PaymentStatus.KIND_UNKNOWN
    if terms.only_in_batch:
        return PaymentStatus.PAYMENT_ONLY_IN_A_BATCH
    make_order = view.order_makers.get(terms.kind) or ORDER_MAKERS.get(terms.kind, plain_orders.pay)
    return make_order(view, Request(payment_id, terms, payment, secret, is_quote, _caller_of(first) if first else 0))


def _caller_of(stored: StoredPayment) -> int:
    return int(stored.record["payee_account" if stored.record["signer"] else "payer_account"])


def _answered(view: LedgerView, payment_id: int, payment: payments_pb2.Payment, answer: str) -> Order | PaymentStatus:
    """Build the order for an answer to a challenge. A repeated answer gets the same ID, and so the first outcome."""
    stored = view.store.lookup_payment(payment_id)
    if stored is None:
        return PaymentStatus.QUESTION_NOT_ASKED
    waits = int(stored.record["status"]) == PaymentStatus.PAYMENT_CHALLENGED
    if waits and challenges.is_late(view, stored):
        return PaymentStatus.QUESTION_HAS_EXPIRED
    order = _by_kind(
        view, answered_id(payment_id) if waits else id_of(stored), payment, first=None if waits else stored
    )
    if isinstance(order, PaymentStatus):
        return order
    if not waits:
        return replace(order, signing=Signing(answer=challenges.earlier_answer(view, stored)))
    if order.content_hash != int(stored.record["content_hash"]):
        return PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT
    if order.signer_account != _caller_of(stored):  # The number has a new holder, who has entered no PIN.
        return PaymentStatus.PAYER_NOT_FOUND
    return challenges.with_answer(view, order, stored, answer)
