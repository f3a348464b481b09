"""Converts the ledger's payments into the transactions that the API shows to businesses."""

from __future__ import annotations

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1 import operations_pb2 as pb

from node.ledger import layout
from node.ledger.records import asked_id
from node.ledger.statuses import PaymentStatus
from node.payments.receipts import parse_receipt
from node.service.operations.parties import outside_payee, outside_sender, party_of
from node.service.operations.refusals import RefusedError, refused_by
from node.service.payments.history import receipt_text
from node.service.payments.named_taxes import add_paid_taxes
from node.service.payments.outside import outside_party
from node.service.payments.stored import StoredPayments
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment


class Transactions:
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
        outcome, end = self._payments.outcome_in(payment), self._view.past.end(payment)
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

    def balance_minor(self, payment: StoredPayment, account: int) -> int:
        """Return the account's available balance after the payment, or the current one if it was reserved first."""
        if int(payment.record["status"]) == PaymentStatus.OK:
            for at, sides in reversed([*enumerate(self._view.past.accounts(payment.transfers))]):
                if account in sides:
                    return int(payment.legs[f"{'debit' if account == sides[0] else 'credit'}_available_minor"][at])
        return self._view.past.available_minor(account)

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
