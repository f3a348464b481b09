"""Carries out API refunds and reversals, by the same rules as on the phone.

If the original payment is still pending, the reversal waits until it has ended.
"""

from __future__ import annotations

from functools import partial

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.keys_pb2 import RIGHT_REVERSE, Key

from kibubu_client.currencies import CURRENCIES
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import KINDS, MERCHANT_KEYS
from node.products.business_payments.paying import OperationPayer, valid_order
from node.service.operations import parties, stored
from node.service.operations.draft import Draft
from node.service.operations.kinds import Next, OrderKind
from node.service.operations.reading import OperationReader
from node.service.operations.refusals import RefusedError, refused_by
from node.service.payments.history import id_of
from node.service.payments.view import LedgerView


class ReverseKind(OrderKind):
    def __init__(self, view: LedgerView, paying: OperationPayer, reading: OperationReader) -> None:
        self._view, self._paying, self._reading = view, paying, reading

    def begin(self, draft: Draft, key: Key, operation: pb.Operation) -> None:
        parties.require(key, RIGHT_REVERSE)
        reverse, transaction = operation.order.reverse, operation.transaction
        original = self._original(key, reverse)
        paid = original.transaction
        giver = parties.own_account(key, paid.payee.account_number)
        own = giver or parties.own_account(key, paid.payer.account_number)
        if own is None or (reverse.is_refund and giver is None):
            raise RefusedError(
                common.REASON_NOT_ALLOWED,
                "original",
                "the original payment was not made to one of this API key's accounts",
            )
        if operation.short_code not in ("", own.number):
            sentence = f"the original payment belongs to {own.number}"
            raise RefusedError(common.REASON_NOT_ALLOWED, "short_code", sentence)
        operation.account_number, left_minor = own.account_number, self._left_minor(paid.payment_id, paid.amount_minor)
        transaction.MergeFrom(pb.Transaction(
            kind=PaymentKind.REFUND if reverse.is_refund and own.kind in MERCHANT_KEYS else PaymentKind.REVERSAL,
            payer=paid.payee, payee=paid.payer, amount_minor=reverse.amount_minor or left_minor, currency=paid.currency,
            original_operation_id=original.operation_id,
        ))  # fmt: skip
        side = transaction.payee if giver is None else transaction.payer
        side.kind, side.number = own.kind, own.number
        if not 0 < transaction.amount_minor <= left_minor:
            raise _exceeds(paid.currency, left_minor)
        if stored.is_final(original) or not original.operation_id:
            _link(transaction, original)
            valid_order(self._view, operation)
        if giver is not None:
            operation.spending.CopyFrom(pb.Spending(amount_minor=transaction.amount_minor, currency=paid.currency))

    def _original(self, key: Key, reverse: pb.Reverse) -> pb.Operation:
        if reverse.amount_minor < 0:
            raise refused_by(PaymentStatus.AMOUNT_MUST_BE_POSITIVE)
        by_id = pb.Lookup(operation_id=reverse.operation_id)
        original = self._reading.find(key, by_id if reverse.operation_id else pb.Lookup(receipt=reverse.receipt))
        if original is None:
            raise refused_by(PaymentStatus.ORIGINAL_NOT_FOUND)
        terms = KINDS.get(original.transaction.kind)
        if terms is None or not terms.is_reversible or terms.ends_abroad:
            raise refused_by(PaymentStatus.ORIGINAL_IS_NOT_REVERSIBLE)
        if reverse.currency not in ("", original.transaction.currency):
            raise refused_by(PaymentStatus.CURRENCY_DIFFERS)
        return original

    def _left_minor(self, payment_id: bytes, amount_minor: int = 0) -> int:
        """Return how much of a payment can still be reversed. `amount_minor` is needed only if it may be pending."""
        if (payment := self._view.past.named(payment_id)) is None:
            return amount_minor
        return (amount_minor or int(payment.record["amount_minor"])) - self._view.past.reversals(id_of(payment))[1]

    def advance(self, draft: Draft, operation: pb.Operation) -> Next | None:
        transaction = operation.transaction
        if not transaction.original_payment_id:
            original = draft.operation(transaction.original_operation_id)
            if original is None or not stored.is_final(original):
                return Next(until=partial(self._has_ended, transaction.original_operation_id))
            _link(transaction, original)
        # Lock the original payer's account. All reversals of one payment share it, so each one sees the earlier ones.
        try:
            return self._paying.advance(operation, transaction.payee.account_number)
        except RefusedError as error:
            if error.refusal.rule == PaymentStatus.REVERSALS_EXCEED_ORIGINAL.name.lower():  # a concurrent reversal won
                raise _exceeds(transaction.currency, self._left_minor(transaction.original_payment_id)) from None
            raise

    def _has_ended(self, operation_id: bytes) -> bool:
        original = stored.read(self._view.store, operation_id)
        return original is not None and stored.is_final(original)

    def may_cancel(self, operation: pb.Operation) -> bool:
        return not operation.transaction.original_payment_id


def _exceeds(currency: str, left_minor: int) -> RefusedError:
    error = refused_by(PaymentStatus.REVERSALS_EXCEED_ORIGINAL)
    if left_minor > 0:
        error.refusal.left_minor = left_minor
        error.refusal.sentence += f", which is {currency} {CURRENCIES[currency].plain(left_minor)}"
    return error


def _link(transaction: pb.Transaction, original: pb.Operation) -> None:
    paid = original.transaction
    if original.state != pb.STATE_COMPLETED or not paid.payment_id:
        raise refused_by(PaymentStatus.ORIGINAL_IS_NOT_REVERSIBLE)
    transaction.original_payment_id, transaction.original_receipt = paid.payment_id, paid.receipt
