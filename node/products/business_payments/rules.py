"""Validates a Pay order, makes an operation's payment without a PIN, and copies the outcome into the operation.

Validation resolves the order's accounts, checks the API key's rights, and determines the payment kind.

Balances and limits are checked only by the payment itself, so that a request reveals nothing about a customer's money.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from weakref import WeakValueDictionary

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_PAY_OUT, RIGHT_READ
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, Operation
from msgspec.structs import replace

from kibubu_shared.process.payment_tracing import TRACER, submission_span_id
from node.ledger.columns import AccountKind
from node.ledger.records import reference_of
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import BUSINESS_KEYS, MERCHANT_KEYS
from node.products.pay_requests.public import EXPIRE_S_MAX
from node.service.api_keys.keys import ApiKey, Keys
from node.service.operations import operation_limits, parties, stored
from node.service.operations.kinds import Next
from node.service.operations.payment_orders import check_currency, content_hash_of, order_of, with_plain_spaces
from node.service.operations.posted import Posted
from node.service.operations.reading import Transactions
from node.service.operations.refusals import RefusedError, refused_by
from node.service.operations.stored import copied
from node.service.payments.order import OK, Order, Signing
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment

_FROM_OWN = (pb.PURPOSE_PAY_OUT, pb.PURPOSE_DEPOSIT, pb.PURPOSE_SETTLEMENT)
_OF_PURPOSE = {
    pb.PURPOSE_PAY_OUT: PaymentKind.MERCHANT_PAYOUT,
    pb.PURPOSE_DEPOSIT: PaymentKind.CASH_IN,
    pb.PURPOSE_WITHDRAWAL: PaymentKind.CASH_OUT,
    pb.PURPOSE_INTERNATIONAL: PaymentKind.REMITTANCE,
}
_PURPOSES = frozenset(pb.Purpose.values())
_PERSONAL = ("msisdn", "walletid")


def find_parties(
    view: LedgerView, key: ApiKey, pay: pb.Pay, operation: pb.Operation, *, has_consent: bool, is_scanned: bool = False
) -> bool:
    """Resolve and check the payer and payee, and return whether the money comes from the business's own account.

    An order with a consent may omit the payer, because the consent identifies the payer. `is_scanned` means that the
    payee comes from a QR code that this key may pay.
    """
    transaction, currency, purpose = operation.transaction, pay.currency, pay.purpose
    transaction.amount_minor, transaction.currency = pay.amount_minor, currency[:3]
    payer, payee, payer_account = transaction.payer, transaction.payee, 0
    if not has_consent or pay.payer.number:
        named = _or_agent(pay.payer) if purpose == pb.PURPOSE_DEPOSIT else pay.payer
        payer_account = parties.fill(payer, view, key, named, currency)
    named = _or_agent(pay.payee) if purpose == pb.PURPOSE_WITHDRAWAL else pay.payee
    payee_account = parties.fill(payee, view, key, named, transaction.payee_currency or currency)
    own_payer, own_payee = key.by_account_number.get(payer_account), key.by_account_number.get(payee_account)
    if own_payer is not None and purpose not in _FROM_OWN:
        # At a checkout the buyer types the payer's number, and could enter one of the shop's own numbers.
        if payer.kind not in _PERSONAL:
            if pay.is_collection and own_payee is not None and not key.collects_from_own_accounts:
                sentence = "a collection cannot debit one of this key's own accounts; use a transfer between them"
                raise RefusedError(common.REASON_NOT_ALLOWED, "payer", sentence)
        elif not has_consent and (payer.kind == "msisdn" or own_payee is not None):
            own_payer = None
    for party, own in ((payee, own_payee), (payer, own_payer)):
        if own is not None:
            operation.account_number = own.account_number
            if party is payer or not transaction.payee_currency:
                party.kind, party.number = own.kind, own.number
    is_own = own_payer is not None or purpose in _FROM_OWN or (not has_consent and payer.kind not in _PERSONAL)
    parties.require(key, RIGHT_PAY_OUT if is_own else RIGHT_COLLECT)
    check_form(view, pay)
    transaction.reference = checked_reference(pay.reference, operation_limits.REFERENCE_CHARACTERS_MAX)
    if is_own and own_payer is None:
        raise _foreign("payer")
    if not is_own and own_payee is None and not is_scanned and not _is_to_person(view, pay, payee):
        raise _foreign("payee")
    if not payer_account and (payer.number or not has_consent):
        raise refused_by(PaymentStatus.PAYER_NOT_FOUND)
    if not payee_account:
        raise refused_by(PaymentStatus.PAYEE_NOT_FOUND)
    return is_own


def _or_agent(party: common.Party) -> common.Party:
    is_ambiguous = party.kind in ("", "short_code")
    return common.Party(kind="agent", number=party.number, also=party.also) if is_ambiguous else party


def _foreign(field: str) -> RefusedError:
    return RefusedError(common.REASON_FORBIDDEN, field, "must be one of this API key's accounts")


def _is_to_person(view: LedgerView, pay: pb.Pay, payee: common.Party) -> bool:
    """Return whether the order is a transfer to a person.

    A key may initiate a customer's transfer to a person, but may never collect on behalf of another business.
    """
    if pay.purpose not in (pb.PURPOSE_UNSPECIFIED, pb.PURPOSE_INTERNATIONAL) or payee.kind not in _PERSONAL:
        return False
    return not payee.account_number or view.parties.kind_of(payee.account_number) == AccountKind.CUSTOMER


def check_form(view: LedgerView, pay: pb.Pay) -> None:
    if pay.purpose not in _PURPOSES:
        raise RefusedError(common.REASON_INVALID, "purpose", "is not a purpose that this node supports")
    if pay.amount_minor <= 0:
        raise refused_by(PaymentStatus.AMOUNT_MUST_BE_POSITIVE)
    if pay.expire_s > EXPIRE_S_MAX:
        raise RefusedError(common.REASON_INVALID, "expire_s", f"must be at most {EXPIRE_S_MAX}")
    check_currency(view, pay.currency)


def checked_reference(text: str, length_max: int) -> str:
    """Return the reference as it is stored and shown. Raise RefusedError if it is too long or unprintable."""
    reference = with_plain_spaces(text)
    if len(reference) > length_max:
        raise RefusedError(common.REASON_INVALID, "reference", f"must have at most {length_max} characters")
    if not reference.isprintable():
        hidden = next(character for character in reference if not character.isprintable())
        sentence = f"must not contain the unprintable character U+{ord(hidden):04X}"
        raise RefusedError(common.REASON_INVALID, "reference", sentence)
    return reference


def require_right(key: ApiKey, pay: pb.Pay) -> None:
    """Refuse a key that has no right to make payments of this purpose.

    This must run before any check whose refusal is stored. `find_parties` checks the exact right later.
    """
    if pay.purpose in _FROM_OWN:
        parties.require(key, RIGHT_PAY_OUT)
    parties.require(key, RIGHT_COLLECT, RIGHT_PAY_OUT)


def kind_of(pay: pb.Pay, transaction: pb.Transaction, *, is_asked: bool) -> PaymentKind:
    payer, payee, purpose = transaction.payer.kind, transaction.payee.kind, pay.purpose
    if purpose == pb.PURPOSE_WITHDRAWAL:
        _allow(payee == "agent", "must be an agent for a cash withdrawal")
    elif purpose == pb.PURPOSE_MERCHANT_PAYMENT:
        _allow(payee in MERCHANT_KEYS, "must be a till or a paybill")
    elif purpose:
        _allow(payee not in BUSINESS_KEYS, "must be a phone number")
    if purpose in _OF_PURPOSE:
        return _OF_PURPOSE[purpose]
    if payee in MERCHANT_KEYS:
        direct = PaymentKind.PAY_TILL if payee == "till" else PaymentKind.PAY_BILL
        return PaymentKind.PAY_REQUEST if is_asked else direct
    if payer == payee == "agent":
        return PaymentKind.AGENT_FLOAT
    return PaymentKind.MERCHANT_PAYOUT if payer in MERCHANT_KEYS else PaymentKind.SEND_MONEY


def _allow(is_allowed: bool, sentence: str) -> None:
    if not is_allowed:
        raise RefusedError(common.REASON_NOT_ALLOWED, "payee", sentence)


Check = Callable[[Operation], PaymentStatus]


def valid_order(view: LedgerView, operation: Operation) -> Order:
    """Return the operation's payment order. Raise RefusedError if it is invalid now; balances are not checked."""
    order = order_of(view, operation, stored.number_of(operation.operation_id))
    if isinstance(order, PaymentStatus):
        raise refused_by(order)
    if order.refusal:
        raise refused_by(order.refusal)
    return order


class OperationPayer:
    """Makes the payments that API keys have authorised, and follows them to their end."""

    def __init__(self, view: LedgerView, pipeline: PaymentPipeline, keys: Keys) -> None:
        self._view, self._pipeline, self._keys = view, pipeline, keys
        self._transactions = Transactions(view)
        self._in_flight = asyncio.Semaphore(operation_limits.PAYMENTS_IN_FLIGHT_MAX)
        self._turns: WeakValueDictionary[int, asyncio.Lock] = WeakValueDictionary()
        self._validated: WeakValueDictionary[tuple[str, int], asyncio.Semaphore] = WeakValueDictionary()

    def advance(self, operation: Operation, turn_account: int, check: Check = lambda operation: OK) -> Next | None:
        """Return the operation's next step: make its payment, or wait for the payment to end. None means complete.

        Payments with the same `turn_account` are made one at a time.
        """
        payment = self._view.history.payment(stored.number_of(operation.operation_id))
        if payment is None or not len(payment.legs):
            parties.require_still_allowed(self._keys, operation)
        if payment is not None:
            return self.settle(operation, payment)
        is_validated = self._pipeline.payee_check.is_needed(valid_order(self._view, operation))
        pay = self._pay_validated if is_validated else self._pay
        return Next(work=partial(pay, copied(operation), turn_account, check))

    def settle(self, operation: Operation, payment: StoredPayment | None) -> Next | None:
        """Copy the payment's outcome into the operation. Return what to wait for if the payment is still pending.

        `payment` is the payment that has the operation's ID. Callers choose payment IDs, so it may be an unrelated
        payment, in which case the operation is refused.
        """
        if payment is None or int(payment.record["content_hash"]) != content_hash_of(operation):
            raise refused_by(PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT)
        self._transactions.settle(operation, payment)
        if operation.state != STATE_COMPLETED:
            reserved = reference_of(payment.position, int(payment.record["first_transfer"]))
            return Next(until=lambda: self._view.store.pending_end(reserved) > 0)
        if self._may_read_balance(operation):
            operation.transaction.balance_minor = self._transactions.balance_minor(payment, operation.account_number)
        return None

    def complete(self, operation: Operation, posted: Posted) -> bool:
        """Do what `settle` does for a payment that needed no reservation. Return False if `settle` must decide."""
        balance_minor, transaction = posted.available_minor.get(operation.account_number), operation.transaction
        if balance_minor is None or posted.content_hash != content_hash_of(operation):
            return False
        posted.add_to(transaction)
        operation.state = STATE_COMPLETED
        if self._may_read_balance(operation):
            transaction.balance_minor = balance_minor
        return True

    def _may_read_balance(self, operation: Operation) -> bool:
        key = self._keys.find(operation.key_id)
        return key is not None and RIGHT_READ in key.rights and operation.account_number in key.by_account_number

    async def _pay_validated(self, operation: Operation, turn_account: int, check: Check) -> None:
        """Make a payment that the payee must validate, limiting how many of one business's payments do so at once.

        Each payee has a limited number of validation slots, and some must remain for payments from phones.
        """
        sides = operation.business, operation.transaction.payee.account_number
        async with self._validated.setdefault(sides, asyncio.Semaphore(operation_limits.VALIDATED_AT_ONCE_MAX)):
            await self._pay(operation, turn_account, check)

    async def _pay(self, operation: Operation, turn_account: int, check: Check) -> None:
        """Lock the account and make the payment.

        The order is built under the lock, as a refund depends on earlier ones.
        """
        number = stored.number_of(operation.operation_id)
        with ExitStack() as turn:
            for lock in (self._turns.setdefault(turn_account, asyncio.Lock()), self._in_flight):
                await lock.acquire()
                turn.callback(lock.release)
            order = order_of(self._view, operation, number)
            if isinstance(order, Order):
                recheck = partial(self._recheck, operation, check)
                signing = Signing(is_authorised=True, claim=number, recheck=recheck, on_validation=turn.close)
                traced = operation.operation_id
                origins = {number: (traced, submission_span_id(traced))} if TRACER.is_on else None
                await self._pipeline.decide(replace(order, signer_account=turn_account, signing=signing), "", origins)

    def _recheck(self, operation: Operation, check: Check) -> PaymentStatus:
        """Check the operation again just before its payment is logged.

        While the payment was queued, another leader may have ended the operation, or its key may have been revoked.
        """
        now = stored.read(self._view.store, operation.operation_id)
        is_over = now is None or stored.is_final(now) or not parties.is_still_allowed(self._keys, operation)
        return PaymentStatus.REQUEST_EXPIRED if is_over else check(operation)
