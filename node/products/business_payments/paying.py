"""Makes an operation's payment without a PIN, and copies the payment's outcome into the operation."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from weakref import WeakValueDictionary

from kibubu.business.v1.keys_pb2 import RIGHT_READ
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, Operation
from msgspec.structs import replace

from kibubu_shared.process.payment_tracing import TRACER, submission_span_id
from node.ledger.records import reference_of
from node.ledger.statuses import PaymentStatus
from node.service.api_keys.keys import Keys
from node.service.operations import parties, stored
from node.service.operations.kinds import Next
from node.service.operations.operation_limits import PAYMENTS_IN_FLIGHT_MAX, VALIDATED_AT_ONCE_MAX
from node.service.operations.payment_orders import content_hash_of, order_of
from node.service.operations.refusals import refused_by
from node.service.operations.transactions import Transactions
from node.service.payments.order import OK, Order, Signing
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.tracing import Origins
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment

Check = Callable[[Operation], PaymentStatus]


def valid_order(view: LedgerView, operation: Operation) -> Order:
    """Return the operation's payment order. Raise RefusedError if it is invalid now; balances are not checked."""
    order = order_of(view, operation, stored.number_of(operation.operation_id))
    if isinstance(order, PaymentStatus):
        raise refused_by(order)
    if order.refusal:
        raise refused_by(order.refusal)
    return order


def _origins(operation_id: bytes) -> Origins:
    return {stored.number_of(operation_id): (operation_id, submission_span_id(operation_id))}


class OperationPayer:
    """Makes the payments that API keys have authorised, and follows them to their end."""

    def __init__(self, view: LedgerView, pipeline: PaymentPipeline, keys: Keys) -> None:
        self._view, self._pipeline, self._keys = view, pipeline, keys
        self._transactions = Transactions(view)
        self._room = asyncio.Semaphore(PAYMENTS_IN_FLIGHT_MAX)
        self._turns: WeakValueDictionary[int, asyncio.Lock] = WeakValueDictionary()
        self._validated: WeakValueDictionary[tuple[str, int], asyncio.Semaphore] = WeakValueDictionary()

    def advance(self, operation: Operation, turn_account: int, check: Check = lambda operation: OK) -> Next | None:
        """Return the operation's next step: make its payment, or wait for the payment to end. None means complete.

        Payments with the same `turn_account` are made one at a time.
        """
        payment = self._view.past.payment(stored.number_of(operation.operation_id))
        if payment is None or not len(payment.legs):
            parties.require_still_allowed(self._keys, operation)
        if payment is not None:
            return self.settle(operation, payment)
        is_validated = self._pipeline.payee_check.is_needed(valid_order(self._view, operation))
        return Next(work=partial(self._pay_validated if is_validated else self._pay, operation, turn_account, check))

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
        key = self._keys.find(operation.key_id)
        if key is not None and RIGHT_READ in key.rights and parties.own_account(key, operation.account_number):
            operation.transaction.balance_minor = self._transactions.balance_minor(payment, operation.account_number)
        return None

    async def _pay_validated(self, operation: Operation, turn_account: int, check: Check) -> None:
        """Make a payment that the payee must validate, limiting how many of one business's payments do so at once.

        Each payee has a limited number of validation slots, and some must remain for payments from phones.
        """
        sides = operation.business, operation.transaction.payee.account_number
        async with self._validated.setdefault(sides, asyncio.Semaphore(VALIDATED_AT_ONCE_MAX)):
            await self._pay(operation, turn_account, check)

    async def _pay(self, operation: Operation, turn_account: int, check: Check) -> None:
        """Lock the account and make the payment.

        The order is built under the lock, as a refund depends on earlier ones.
        """
        number = stored.number_of(operation.operation_id)
        with ExitStack() as turn:
            for lock in (self._turns.setdefault(turn_account, asyncio.Lock()), self._room):
                await lock.acquire()
                turn.callback(lock.release)
            order = order_of(self._view, operation, number)
            if isinstance(order, Order):
                last_look = partial(self._last_look, operation, check)
                signing = Signing(is_authorised=True, alone_on=number, last_look=last_look, on_validation=turn.close)
                origins = _origins(operation.operation_id) if TRACER.is_on else None
                await self._pipeline.decide(replace(order, signer_account=turn_account, signing=signing), "", origins)

    def _last_look(self, operation: Operation, check: Check) -> PaymentStatus:
        """Check the operation again just before its payment is logged.

        While the payment was queued, another leader may have ended the operation, or its key may have been revoked.
        """
        now = stored.read(self._view.store, operation.operation_id)
        is_over = now is None or stored.is_final(now) or not parties.is_still_allowed(self._keys, operation)
        return PaymentStatus.REQUEST_EXPIRED if is_over else check(operation)
