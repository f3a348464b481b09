"""Carries out the API order Pay.

The API key authorises payments from the business's own accounts. A payment from a customer's account needs the
customer's PIN, or a consent that the customer gave with the PIN.
"""

from __future__ import annotations

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.keys_pb2 import RIGHT_PAY_OUT, Key

from node.ledger.columns import Column
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.products.business_payments import checks, quotations
from node.products.business_payments.outside import OutsidePayees
from node.products.business_payments.paying import OperationPayer, valid_order
from node.products.pay_requests.public import PayRequests, ask
from node.products.qr.public import QR_CODE, fill_from_code
from node.service.accounts.blocks import SHUT
from node.service.api_keys.keys import Keys
from node.service.operations import account_lookup, parties, stored
from node.service.operations.checks import check_possible
from node.service.operations.draft import Draft
from node.service.operations.kinds import Consents, Next, OrderKind
from node.service.operations.refusals import RefusedError, refused_by
from node.service.payments import named_parties
from node.service.payments.view import LedgerView


class PayKind(OrderKind):
    def __init__(
        self, view: LedgerView, paying: OperationPayer, keys: Keys, consents: Consents, outside: OutsidePayees
    ) -> None:
        self._view, self._paying, self._keys, self._consents = view, paying, keys, consents
        self._requests, self._outside = PayRequests(view), outside

    def begin(self, draft: Draft, key: Key, operation: pb.Operation) -> Next | None:
        try:
            step = self._begin(draft, key, operation)
            if operation.HasField("personal_context"):
                number, names = stored.number_of(operation.operation_id), operation.personal_context.named
                named_parties.keep(self._view, draft, number, operation.transaction, names)
            return step
        finally:
            operation.order.pay.ClearField("code")

    def _begin(self, draft: Draft, key: Key, operation: pb.Operation) -> Next | None:
        view, pay, transaction = self._view, operation.order.pay, operation.transaction
        if is_scanned := pay.payee.kind == QR_CODE:
            fill_from_code(view, draft, key, operation)
        is_abroad, has_consent = pay.purpose == pb.PURPOSE_INTERNATIONAL, bool(pay.consent_id or pay.code)
        checks.require_right(key, pay)
        pay = self._consents.with_parties(draft, key, pay)
        if is_abroad:
            quotations.take_terms(draft, key, pay, transaction)
        if self._outside.begin(key, pay, operation):
            if is_abroad:
                quotations.use(draft, operation)
            operation.spending.CopyFrom(pb.Spending(amount_minor=pay.amount_minor, currency=pay.currency))
            return None
        is_own = checks.find_parties(view, key, pay, operation, has_consent=has_consent, is_scanned=is_scanned)
        if has_consent:
            self._take_consent(draft, key, operation, is_own=is_own)
        is_asked = not is_own and not has_consent
        if is_asked and not operation.account_number:
            self._name_requester(key, operation)
        transaction.kind = checks.kind_of(pay, transaction, is_asked=is_asked)
        check_possible(view, transaction, draft.now_ns)
        if is_abroad:
            valid_order(view, operation)
            quotations.use(draft, operation)
        if is_asked:
            self._name_phone(transaction.payer)
            ask(draft, self._requests, operation)
            return self._await_phone(operation)
        if transaction.kind == PaymentKind.PAY_BILL and not pay.reference.strip():
            transaction.reference = transaction.payer.number  # A biller needs a reference to identify the payer.
        spending = pb.Spending(amount_minor=pay.amount_minor, currency=pay.currency, is_of_customer=not is_own)
        operation.spending.CopyFrom(spending)
        return None

    def _take_consent(self, draft: Draft, key: Key, operation: pb.Operation, *, is_own: bool) -> None:
        payer, field = operation.transaction.payer, "code" if operation.order.pay.code else "consent_id"
        account = self._consents.take(draft, key, operation)
        if not account or payer.account_number not in (0, account):
            raise RefusedError(common.REASON_NO_CONSENT, field, "does not authorise this payment")
        if not is_own:
            payer.CopyFrom(parties.party_of(self._view, account))

    def _name_requester(self, key: Key, operation: pb.Operation) -> None:
        """Record the business as the requester of a transfer to a third party.

        This requires the right to pay out, because a key that may only collect must direct money only to its own
        business.
        """
        parties.require(key, RIGHT_PAY_OUT)
        requester = account_lookup.own(self._view, key, common.Party(), operation.transaction.currency, "payee")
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
        leg = self._view.store.lookup_transfer(stored.number_of(operation.operation_id))
        if leg is not None:
            return self._paying.settle(operation, self._view.past.payment_of(leg))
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
        return Next(operation.expire_time_ns, until=lambda: not parties.is_still_allowed(self._keys, operation))

    def show(self, operation: pb.Operation) -> None:
        if operation.transaction.payee.institution:
            self._outside.show(operation)

    def may_cancel(self, operation: pb.Operation) -> bool:
        return operation.wait == pb.WAIT_CUSTOMER

    def release(self, draft: Draft, operation: pb.Operation) -> None:
        if operation.order.pay.consent_id:
            self._consents.release(draft, operation)
        quotations.release(draft, operation)
