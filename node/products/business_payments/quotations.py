"""Quotes the cost of a payment.

An international quotation also guarantees the exchange rate. The guarantee covers one payment of this amount between
these parties, for the time that the exchange rate's setting specifies.
"""

from __future__ import annotations

from dataclasses import replace

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.keys_pb2 import Key

from kibubu_client.currencies import CURRENCIES
from node.products.business_payments import checks
from node.products.business_payments.outside import OutsidePayees
from node.products.business_payments.paying import valid_order
from node.service.operations import parties
from node.service.operations.checks import check_possible
from node.service.operations.draft import Draft
from node.service.operations.kinds import Next, OrderKind
from node.service.operations.refusals import RefusedError, refused_by
from node.service.payments.named_taxes import add_taxes
from node.service.payments.stages.pricing import priced
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES, BYTES_KEY
from node.service.records.record_type import RecordType

# By quotation ID: the ID of the operation that uses it, or empty once that operation has failed.
USED = RecordType("quotation-used", BYTES_KEY, BYTES)


class QuotationKind(OrderKind):
    def __init__(self, view: LedgerView, outside: OutsidePayees) -> None:
        self._view, self._outside = view, outside

    def begin(self, draft: Draft, key: Key, operation: pb.Operation) -> None:
        view, pay, transaction = self._view, operation.order.quotation, operation.transaction
        pay.code, pay.quotation_id = "", b""
        checks.require_right(key, pay)
        if pay.purpose == pb.PURPOSE_INTERNATIONAL:
            take_terms(draft, key, pay, transaction)
        if self._outside.begin(key, pay, operation):
            return
        is_own = checks.find_parties(view, key, pay, operation, has_consent=False)
        transaction.kind = checks.kind_of(pay, transaction, is_asked=not is_own)
        check_possible(view, transaction, draft.now_ns)
        order = valid_order(view, operation)
        price = priced(view, order, draft.now_ns)
        if price.price_refusal:
            raise refused_by(price.price_refusal)
        transaction.fee_minor, transaction.payee_fee_minor = price.fee.fee_minor, price.fee.payee_fee_minor
        add_taxes(transaction, price.fee)
        if (quote := order.promise.quote) is not None:
            transaction.quote = replace(quote, fee_minor=price.fee.fee_minor).sealed(view.pin_key)
            transaction.payee_amount_minor, operation.expire_time_ns = quote.payee_amount_minor, quote.expires_ns
            transaction.rate = order.promise.rate
        operation.state = pb.STATE_COMPLETED

    def advance(self, draft: Draft, operation: pb.Operation) -> Next | None:
        """Complete a quotation once the partner has named the payee. All other quotations end in `begin`."""
        if (step := self._outside.look_up(operation)) is None:
            operation.state = pb.STATE_COMPLETED
        return step


def take_terms(draft: Draft, key: Key, pay: pb.Pay, transaction: pb.Transaction) -> None:
    """Set an international transfer's payee currency, and the guaranteed rate if the order names a quotation."""
    currency = pay.payee_currency
    if pay.quotation_id:
        found = draft.operation(pay.quotation_id)
        # A payment holds its quote too, which must not guarantee the rate for a second payment.
        is_quotation = found is not None and found.order.HasField("quotation") and found.transaction.quote
        if found is None or not is_quotation or not parties.concerns(key, found):
            raise RefusedError(common.REASON_NOT_FOUND, "quotation_id", "there is no such quotation")
        transaction.quote, transaction.rate = found.transaction.quote, found.transaction.rate
        currency = currency or found.transaction.payee_currency
    if currency not in CURRENCIES or currency == pay.currency:
        raise RefusedError(
            common.REASON_CURRENCY_NOT_SUPPORTED,
            "payee_currency",
            "must be a supported currency that differs from the payment's currency",
        )
    transaction.payee_currency = currency


def use(draft: Draft, operation: pb.Operation) -> None:
    """Reserve the order's quotation, if it names one. Raise RefusedError if another payment has used it."""
    if quotation_id := operation.order.pay.quotation_id:
        if draft.read(USED, quotation_id):
            sentence = "another payment has used this quotation; request a new one"
            raise RefusedError(common.REASON_QUOTE_EXPIRED, "quotation_id", sentence)
        draft.put(USED, quotation_id, operation.operation_id)


def release(draft: Draft, operation: pb.Operation) -> None:
    """Release the quotation of a failed payment, so that it can be used again."""
    quotation_id = operation.order.pay.quotation_id
    if quotation_id and operation.transaction.quote and draft.read(USED, quotation_id) == operation.operation_id:
        draft.put(USED, quotation_id, b"")
