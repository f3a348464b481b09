"""Reads operations for an API key, and converts the ledger's payments into the transactions that the API shows.

An operation that the key may not see is reported as not found, so nothing about other businesses is revealed.
"""

from __future__ import annotations

import asyncio

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE, RIGHT_READ, Key
from kibubu.payments.v1.payments_pb2 import Outcome

from node.ledger import layout
from node.ledger.records import answered_id, asked_id
from node.ledger.statuses import PaymentStatus
from node.payments.receipts import parse_receipt
from node.service.api_keys.keys import BUSINESS_FORM, ApiKey
from node.service.operations import approvals, parties, stored
from node.service.operations.operation_limits import OPERATIONS_PAGE_DEFAULT, OPERATIONS_PAGE_MAX
from node.service.operations.parties import outside_payee, outside_sender, party_of
from node.service.operations.refusals import RefusedError, refused_by
from node.service.operations.stored import Listing, OperationIds
from node.service.payments.history import receipt_text, terms_in
from node.service.payments.named_taxes import add_paid_taxes
from node.service.payments.parties import outside_party
from node.service.payments.stored import StoredPayments, payee_fee_minor_in
from node.service.payments.view import LedgerView
from node.service.records.record_type import long_read
from node.storage.books.ledger_store import StoredPayment

_WITHOUT_ACCOUNTS = ApiKey.of(Key())  # stands for an operator, who has no API key
_NEVER_NS = 1 << 63


class Transactions:
    """Converts the ledger's payments into the transactions that the API shows."""

    def __init__(self, view: LedgerView) -> None:
        self._view = view
        self._payments = StoredPayments(view)

    def by_receipt(self, receipt: str) -> StoredPayment | None:
        place = parse_receipt(receipt)
        if place is None:
            return None
        found = self._view.store.payments_at(place)
        made = (one for one in found if len(one.legs) and not one.legs["status"].any())
        return next((one for one in made if receipt_text(self._view.store, one) == receipt.strip().upper()), None)

    def settle(self, operation: pb.Operation, payment: StoredPayment) -> None:
        """Complete the operation from its payment, or mark it as reserved. Raise RefusedError if the payment failed."""
        transaction = operation.transaction
        transaction.payment_id = asked_id(payment.record).to_bytes(16, "big")
        outcome, end = self._outcome(payment), self._view.history.end(payment)
        if outcome.gsma_code:
            raise refused_by(outcome.status)
        transaction.receipt, transaction.pay_time_ns = outcome.receipt, outcome.timestamp_ns
        transaction.amount_minor, transaction.payee_amount_minor = outcome.amount_minor, outcome.payee_amount_minor
        transaction.fee_minor, transaction.payee_fee_minor = outcome.fee_minor, outcome.payee_fee_minor
        del transaction.taxes[:], transaction.payee_taxes[:]  # A quote or a reservation may have set them.
        add_paid_taxes(transaction, payment.transfers)
        if end == layout.EXPIRED:
            raise RefusedError(
                common.REASON_EXPIRED, "", "the money was reserved, but was released because nobody decided in time"
            )
        if end == layout.VOIDED and outcome.status == PaymentStatus.HELD_FOR_REVIEW:
            raise refused_by(PaymentStatus.REFUSED_BY_FRAUD_CHECK)
        is_with_partner = outcome.status == PaymentStatus.PROVIDER_HAS_NOT_ANSWERED
        if end == layout.VOIDED and is_with_partner:
            error = refused_by(PaymentStatus.PROVIDER_REFUSED)
            error.refusal.sentence = "the partner could not deliver the payment; the amount and the fee were returned"
            raise error
        if end == layout.VOIDED:
            raise RefusedError(
                common.REASON_REFUSED,
                "",
                "the money was reserved, but was released because the payment was then refused",
            )
        if end == layout.ACTIVE:
            operation.wait, operation.expire_time_ns = pb.WAIT_PARTNER if is_with_partner else pb.WAIT_RESERVED, 0
        else:
            operation.state = pb.STATE_COMPLETED

    def _outcome(self, payment: StoredPayment) -> Outcome:
        """Return at least the fields that `settle` needs. The whole outcome costs several times as much."""
        record, legs, terms = payment.record, payment.legs, terms_in(payment)
        is_plain = len(legs) and not any([record["status"], *legs["status"].tolist(), *legs["flags"].tolist()])
        if not is_plain or terms.ends_abroad or terms.has_outside_party:
            return self._payments.outcome_in(payment)
        return Outcome(
            receipt=receipt_text(self._view.store, payment), timestamp_ns=payment.timestamp_ns,
            amount_minor=int(record["amount_minor"]), fee_minor=int(record["fee_minor"]),
            payee_fee_minor=payee_fee_minor_in(payment.transfers, int(record["excise_minor"]), terms),
        )  # fmt: skip

    def balance_minor(self, payment: StoredPayment, account: int) -> int:
        """Return the account's available balance after the payment, or the current one if it was reserved first."""
        if int(payment.record["status"]) == PaymentStatus.OK:
            for at, sides in reversed([*enumerate(self._view.history.accounts(payment.transfers))]):
                if account in sides:
                    return int(payment.legs[f"{'debit' if account == sides[0] else 'credit'}_available_minor"][at])
        return self._view.history.available_minor(account)

    def as_operation(self, payment: StoredPayment) -> pb.Operation:
        """Present a payment as an operation, for a payment that none of the reader's operations made."""
        view, record, made = self._view, payment.record, self._payments.described(payment).payment
        transaction = pb.Transaction(
            kind=made.kind, payer=party_of(view, int(record["payer_account"])), currency=made.currency,
            payee=party_of(view, int(record["payee_account"])), reference=made.reference,
            payee_currency=made.payee_currency,
        )  # fmt: skip
        if (party := outside_party(view.store, payment)) is not None and party.is_payer:
            transaction.payer.CopyFrom(outside_sender(party.name, party.number, party.institution_name))
        elif party is not None:
            transaction.payee.CopyFrom(outside_payee(made.kind, party))
        operation = pb.Operation(state=pb.STATE_PENDING, transaction=transaction, create_time_ns=payment.timestamp_ns)
        try:
            self.settle(operation, payment)
        except RefusedError as error:
            operation.MergeFrom(pb.Operation(state=pb.STATE_FAILED, refusal=error.refusal))
        if operation.state != pb.STATE_PENDING:
            operation.end_time_ns = payment.timestamp_ns
        return operation


class OperationReader:
    def __init__(self, view: LedgerView) -> None:
        self._view, self._store = view, view.store
        self._transactions, self._ids = Transactions(view), OperationIds(view.store)

    def get(self, key: ApiKey, lookup: pb.Lookup) -> pb.Operation:
        operation = self.find(key, lookup)
        if operation is None:
            raise RefusedError(
                common.REASON_NOT_FOUND,
                lookup.WhichOneof("by") or "operation_id",
                "no operation visible to this API key has this value",
            )
        if operation.key_id != key.key_id:
            parties.require(key, RIGHT_READ)
        if operation.state == pb.STATE_COMPLETED and (number := stored.number_of(operation.transaction.payment_id)):
            ids = number, answered_id(number)  # after a step-up challenge, the ledger uses the second ID
            operation.transaction.returned_minor = sum(map(self._view.history.returned_minor, ids))
        return operation

    def find(self, key: ApiKey, lookup: pb.Lookup) -> pb.Operation | None:
        """Return the operation if it concerns the key's accounts, otherwise None. The key's rights are not checked."""
        if lookup.receipt:
            return self._by_receipt(key, lookup.receipt)
        operation_id = lookup.operation_id or self._ids.of(key.business, lookup.dialect, lookup.idempotency_key)
        operation = stored.read(self._store, operation_id)
        return operation if operation is not None and parties.concerns(key, operation) else None

    def _by_receipt(self, key: ApiKey, receipt: str) -> pb.Operation | None:
        payment = self._transactions.by_receipt(receipt)
        if payment is None:
            return None
        operation = stored.of_payment(self._store, payment)
        if operation is not None and parties.concerns(key, operation):
            return operation
        for side in ("payee_account", "payer_account"):
            if (own := parties.own_account(key, int(payment.record[side]))) is not None:
                operation = self._transactions.as_operation(payment)
                operation.business, operation.account_number = key.business, own.account_number
                return operation
        return None

    async def page(self, key: ApiKey | None, request: pb.ListOperationsRequest) -> tuple[list[pb.Operation], int]:
        """Return a page of operations, newest first, and their total count. An operator passes no key."""
        if request.count > OPERATIONS_PAGE_MAX:
            raise RefusedError(common.REASON_INVALID, "count", f"must be at most {OPERATIONS_PAGE_MAX}")
        business = request.business if key is None else key.business
        if business and not BUSINESS_FORM.fullmatch(business):
            raise RefusedError(common.REASON_INVALID, "business", "is not a valid business name")
        if key is not None and not (request.only_awaiting_approval and RIGHT_APPROVE in key.rights):
            parties.require(key, RIGHT_READ)
        from_ns, to_ns = request.from_time_ns, request.to_time_ns or _NEVER_NS
        offset, count = request.offset, request.count or OPERATIONS_PAGE_DEFAULT
        if not request.only_awaiting_approval:
            listing = Listing(self._store, business, self._account(key, request))
            ids, total = listing.between(from_ns, to_ns, offset, count)
            return await long_read(self._store, self._read, ids), total

        def read_waiting() -> list[pb.Operation]:
            found = [
                one for one in self._read(approvals.waiting(self._store, business))
                if from_ns <= one.create_time_ns < to_ns and (key is None or parties.concerns(key, one))
            ]  # fmt: skip
            return sorted(found, key=lambda one: one.create_time_ns)[::-1]

        waiting = await asyncio.to_thread(read_waiting)
        return waiting[offset : offset + count], len(waiting)

    def _account(self, key: ApiKey | None, request: pb.ListOperationsRequest) -> int:
        found = parties.find(self._view, key or _WITHOUT_ACCOUNTS, request.account, request.currency).account_number
        if not found or (key is not None and parties.own_account(key, found) is None):
            raise RefusedError(common.REASON_NOT_FOUND, "account", "the business has no such account")
        return found

    def _read(self, ids: list[bytes]) -> list[pb.Operation]:
        return [operation for one in ids if (operation := stored.read(self._store, one)) is not None]
