"""Carries out the API orders that make, quote or reverse a payment, and those that move no money.

The orders that move no money end at once. They exist for their callback and idempotency key.

The API key authorises payments from the business's own accounts. A payment from a customer's account needs the
customer's PIN, or a consent that the customer gave with the PIN.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.keys_pb2 import RIGHT_PAY_OUT, RIGHT_READ, RIGHT_REVERSE

from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import Column
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import KINDS, MERCHANT_KEYS
from node.products.business_payments import rules
from node.products.business_payments.orders import OutsidePayees
from node.products.business_payments.rules import OperationPayer, valid_order
from node.products.pay_requests.public import OPEN, PayRequests, ask
from node.products.qr.public import QR_CODE, fill_from_code
from node.service.accounts.status import SHUT
from node.service.api_keys.keys import ApiKey, Keys
from node.service.operations import parties, stored
from node.service.operations.kinds import Consents, Next, OrderKind
from node.service.operations.payment_orders import check_possible
from node.service.operations.reading import OperationReader
from node.service.operations.refusals import RefusedError, refused_by
from node.service.operations.stored import Draft
from node.service.payments import screening
from node.service.payments.history import id_of
from node.service.payments.named_taxes import add_taxes
from node.service.payments.stages.pricing import priced
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES, BYTES_KEY
from node.service.records.record_type import RecordType

# By quotation ID: the ID of the operation that uses it, or empty once that operation has failed.
QUOTATION_USED = RecordType("quotation-used", BYTES_KEY, BYTES)


class QuotationKind(OrderKind):
    """Quotes the cost of a payment.

    An international quotation also guarantees the exchange rate. The guarantee covers one payment of this amount
    between these parties, for the time that the exchange rate's setting specifies.
    """

    def __init__(self, view: LedgerView, outside: OutsidePayees) -> None:
        self._view, self._outside = view, outside

    def begin(self, draft: Draft, key: ApiKey, operation: pb.Operation) -> None:
        view, pay, transaction = self._view, operation.order.quotation, operation.transaction
        pay.code, pay.quotation_id = "", b""
        rules.require_right(key, pay)
        if pay.purpose == pb.PURPOSE_INTERNATIONAL:
            _take_quoted_terms(draft, key, pay, transaction)
        if self._outside.begin(key, pay, operation):
            return
        is_own = rules.find_parties(view, key, pay, operation, has_consent=False)
        transaction.kind = rules.kind_of(pay, transaction, is_asked=not is_own)
        check_possible(view, transaction, draft.now_ns, draft.flags_of)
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


def _take_quoted_terms(draft: Draft, key: ApiKey, pay: pb.Pay, transaction: pb.Transaction) -> None:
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
        sentence = "must be a supported currency that differs from the payment's currency"
        raise RefusedError(common.REASON_CURRENCY_NOT_SUPPORTED, "payee_currency", sentence)
    transaction.payee_currency = currency


def _use_quotation(draft: Draft, operation: pb.Operation) -> None:
    """Reserve the order's quotation, if it names one. Raise RefusedError if another payment has used it."""
    if quotation_id := operation.order.pay.quotation_id:
        if draft.read(QUOTATION_USED, quotation_id):
            sentence = "another payment has used this quotation; request a new one"
            raise RefusedError(common.REASON_QUOTE_EXPIRED, "quotation_id", sentence)
        draft.put(QUOTATION_USED, quotation_id, operation.operation_id)


class PayKind(OrderKind):
    def __init__(
        self, view: LedgerView, paying: OperationPayer, keys: Keys, consents: Consents, outside: OutsidePayees
    ) -> None:
        self._view, self._paying, self._keys, self._consents = view, paying, keys, consents
        self._requests, self._outside = PayRequests(view), outside

    def read_ahead(self, draft: Draft, operations: Sequence[pb.Operation]) -> None:
        orders = [one.order.pay for one in operations]
        payees = parties.read_phones(self._view, [(one.payee, one.currency) for one in orders])
        payers = parties.read_phones(self._view, [(one.payer, one.currency) for one in orders])
        draft.read_flags_ahead(payees + payers)
        draft.read_ahead(OPEN, payers)

    def begin(self, draft: Draft, key: ApiKey, operation: pb.Operation) -> Next | None:
        try:
            step = self._begin(draft, key, operation)
            if operation.HasField("personal_context"):
                number, names = stored.number_of(operation.operation_id), operation.personal_context.named
                screening.keep_named_parties(self._view, draft, number, operation.transaction, names)
            return step
        finally:
            operation.order.pay.ClearField("code")

    def _begin(self, draft: Draft, key: ApiKey, operation: pb.Operation) -> Next | None:
        view, pay, transaction = self._view, operation.order.pay, operation.transaction
        if is_scanned := pay.payee.kind == QR_CODE:
            fill_from_code(view, draft, key, operation)
        is_abroad, has_consent = pay.purpose == pb.PURPOSE_INTERNATIONAL, bool(pay.consent_id or pay.code)
        rules.require_right(key, pay)
        pay = self._consents.with_parties(draft, key, pay)
        if is_abroad:
            _take_quoted_terms(draft, key, pay, transaction)
        if self._outside.begin(key, pay, operation):
            if is_abroad:
                _use_quotation(draft, operation)
            operation.spending.CopyFrom(pb.Spending(amount_minor=pay.amount_minor, currency=pay.currency))
            return None
        is_own = rules.find_parties(view, key, pay, operation, has_consent=has_consent, is_scanned=is_scanned)
        if has_consent:
            self._take_consent(draft, key, operation, is_own=is_own)
        is_asked = not is_own and not has_consent
        if is_asked and not operation.account_number:
            self._name_requester(key, operation)
        transaction.kind = rules.kind_of(pay, transaction, is_asked=is_asked)
        check_possible(view, transaction, draft.now_ns, draft.flags_of)
        if is_abroad:
            valid_order(view, operation)
            _use_quotation(draft, operation)
        if is_asked:
            self._name_phone(transaction.payer)
            ask(draft, self._requests, operation)
            return self._await_phone(operation)
        if transaction.kind == PaymentKind.PAY_BILL and not pay.reference.strip():
            transaction.reference = transaction.payer.number  # A biller needs a reference to identify the payer.
        spending = pb.Spending(amount_minor=pay.amount_minor, currency=pay.currency, is_of_customer=not is_own)
        operation.spending.CopyFrom(spending)
        return None

    def _take_consent(self, draft: Draft, key: ApiKey, operation: pb.Operation, *, is_own: bool) -> None:
        payer, field = operation.transaction.payer, "code" if operation.order.pay.code else "consent_id"
        account = self._consents.take(draft, key, operation)
        if not account or payer.account_number not in (0, account):
            raise RefusedError(common.REASON_NO_CONSENT, field, "does not authorise this payment")
        if not is_own:
            payer.CopyFrom(parties.party_of(self._view, account))

    def _name_requester(self, key: ApiKey, operation: pb.Operation) -> None:
        """Record the business as the requester of a transfer to a third party.

        This requires the right to pay out, because a key that may only collect must direct money only to its own
        business.
        """
        parties.require(key, RIGHT_PAY_OUT)
        requester = parties.require_own_account(
            self._view, key, common.Party(), operation.transaction.currency, "payee"
        )
        if self._view.store.columns[requester.account_number, Column.FLAGS] & SHUT:
            raise RefusedError(
                common.REASON_FORBIDDEN, "payee", "a frozen or closed business account cannot request payments"
            )
        operation.account_number = requester.account_number
        operation.transaction.requester.CopyFrom(requester)

    def _name_phone(self, payer: common.Party) -> None:
        if payer.kind != "msisdn":
            payer.kind, payer.number = "msisdn", self._view.parties.handle_of(payer.account_number, "msisdn")
            if not payer.number:
                raise RefusedError(
                    common.REASON_PAYER_NOT_ACTIVE, "payer", "has no phone number on which to approve the payment"
                )

    def advance(self, draft: Draft, operation: pb.Operation) -> Next | None:
        posted = draft.payments.get(operation.operation_id) if draft.woken else None
        if posted is not None and self._paying.complete(operation, posted):
            return None
        transaction = operation.transaction
        if operation.request_number:
            return self._answered(draft, operation)
        if transaction.payee.institution:
            return self._outside.look_up(operation) or self._paying.advance(operation, transaction.payer.account_number)
        if operation.order.pay.consent_id:
            return self._paying.advance(operation, transaction.payer.account_number, self._consents.check)
        if transaction.kind == PaymentKind.CASH_IN:  # Its commission depends on deposits from the agent's phone.
            return self._paying.advance(operation, transaction.payer.account_number)
        # Lock the payee's account, so that a business's payouts do not wait for each other.
        return self._paying.advance(operation, transaction.payee.account_number)

    def _answered(self, draft: Draft, operation: pb.Operation) -> Next | None:
        if (leg := self._view.store.lookup_transfer(stored.number_of(operation.operation_id))) is not None:
            return self._paying.settle(operation, self._view.history.payment_of(leg))
        if status := self._requests.refusal(operation.operation_id):
            raise refused_by(status)
        if draft.now_ns >= operation.expire_time_ns:
            raise refused_by(PaymentStatus.REQUEST_EXPIRED)
        return self._await_phone(operation)

    def _await_phone(self, operation: pb.Operation) -> Next:
        """Wait for the customer's approval until the request expires.

        A request to pay a third party also ends if its key is revoked, because a thief may have made it with a stolen
        key.
        """
        if not operation.transaction.HasField("requester"):
            return Next(operation.expire_time_ns)
        parties.require_still_allowed(self._keys, operation)
        kept = stored.copied(operation)
        return Next(operation.expire_time_ns, until=lambda: not parties.is_still_allowed(self._keys, kept))

    def show(self, operation: pb.Operation) -> None:
        if operation.transaction.payee.institution:
            self._outside.show(operation)

    def may_cancel(self, operation: pb.Operation) -> bool:
        return operation.wait == pb.WAIT_CUSTOMER

    def release(self, draft: Draft, operation: pb.Operation) -> None:
        if operation.order.pay.consent_id:
            self._consents.release(draft, operation)
        quotation_id = operation.order.pay.quotation_id if operation.transaction.quote else b""
        if quotation_id and draft.read(QUOTATION_USED, quotation_id) == operation.operation_id:
            draft.put(QUOTATION_USED, quotation_id, b"")  # so that another payment can use it


class ReverseKind(OrderKind):
    """Carries out API refunds and reversals, by the same rules as on the phone.

    If the original payment is still pending, the reversal waits until it has ended.
    """

    def __init__(self, view: LedgerView, paying: OperationPayer, reading: OperationReader) -> None:
        self._view, self._paying, self._reading = view, paying, reading

    def begin(self, draft: Draft, key: ApiKey, operation: pb.Operation) -> None:
        parties.require(key, RIGHT_REVERSE)
        reverse, transaction = operation.order.reverse, operation.transaction
        original = self._original(key, reverse)
        paid = original.transaction
        giver = parties.own_account(key, paid.payee.account_number)
        own = giver or parties.own_account(key, paid.payer.account_number)
        if own is None or (reverse.is_refund and giver is None):
            sentence = "the original payment was not made to one of this API key's accounts"
            raise RefusedError(common.REASON_NOT_ALLOWED, "original", sentence)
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

    def _original(self, key: ApiKey, reverse: pb.Reverse) -> pb.Operation:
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
        if (payment := self._view.history.named(payment_id)) is None:
            return amount_minor
        return (amount_minor or int(payment.record["amount_minor"])) - self._view.history.reversals(id_of(payment))[1]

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


class NoticeKind(OrderKind):
    def begin(self, draft: Draft, key: ApiKey, operation: pb.Operation) -> None:
        parties.require(key, RIGHT_READ)
        operation.state = pb.STATE_COMPLETED


class RefusedKind(OrderKind):
    def begin(self, draft: Draft, key: ApiKey, operation: pb.Operation) -> None:
        refusal = operation.order.refused
        error = RefusedError(refusal.reason, refusal.field, refusal.sentence)
        error.refusal.CopyFrom(refusal)
        operation.order.refused.Clear()  # The refusal is stored only once, in the operation.
        raise error
