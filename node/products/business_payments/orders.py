"""Handles the API orders whose payee is at a biller, a bank or another provider.

Only a business's own account can pay them. A customer pays them on the phone, where the partner's name for the payee is
shown before the PIN.
"""

from __future__ import annotations

from collections import OrderedDict
from functools import partial

from kibubu.business.v1 import accounts_pb2
from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.keys_pb2 import RIGHT_PAY_OUT
from kibubu.payments.v1.payments_pb2 import QuotePaymentResponse

from kibubu_client.currencies import CURRENCIES
from kibubu_client.default_amounts import minor_like
from kibubu_client.phones import normalised
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import BUSINESS_KEYS, MERCHANT_KEYS
from node.products.business_payments import rules
from node.products.rails import public as rails
from node.service.api_keys.keys import ApiKey
from node.service.operations import parties, stored
from node.service.operations.kinds import Next
from node.service.operations.operation_limits import NUMBER_CHARACTERS_MAX, REFERENCE_CHARACTERS_MAX
from node.service.operations.parties import BANK_ACCOUNT, BILLER_ACCOUNT, outside_payee
from node.service.operations.payment_orders import outgoing_payment
from node.service.operations.refusals import RefusedError, refused_by
from node.service.payments.named_taxes import add_taxes
from node.service.payments.stages.pricing import priced
from node.service.payments.view import LedgerView
from node.service.product import NodeParts

ANSWERS_KEPT_MAX = 10_000  # Answers remain only if their operations moved to another leader.
_NAME_CHECK_KES_MINOR = 100_00  # A partner's look-up needs an amount, although a name check has none.
_WALLET_ACCOUNT = "wallet_account"  # With `msisdn`, an older node would pay its own customer who has that number.
_TO_A_PHONE = (pb.PURPOSE_UNSPECIFIED, pb.PURPOSE_PAY_OUT, pb.PURPOSE_INTERNATIONAL)
_KINDS = {
    BANK_ACCOUNT: PaymentKind.SEND_TO_BANK,
    BILLER_ACCOUNT: PaymentKind.PAY_UTILITY,
    "msisdn": PaymentKind.SEND_TO_WALLET,
    _WALLET_ACCOUNT: PaymentKind.SEND_TO_WALLET,
}
_PURPOSES = {
    PaymentKind.SEND_TO_BANK: (pb.PURPOSE_UNSPECIFIED, pb.PURPOSE_PAY_OUT, pb.PURPOSE_SETTLEMENT),
    PaymentKind.PAY_UTILITY: (pb.PURPOSE_UNSPECIFIED, pb.PURPOSE_MERCHANT_PAYMENT),
    PaymentKind.SEND_TO_WALLET: _TO_A_PHONE,
}


class OutsidePayees:
    def __init__(self, parts: NodeParts) -> None:
        self._view, self._quotes = parts.view, parts.shared(rails.OutgoingQuotes)
        self._answers: OrderedDict[bytes, QuotePaymentResponse] = OrderedDict()  # by operation ID

    def begin(self, key: ApiKey, pay: pb.Pay, operation: pb.Operation) -> bool:
        """Fill in and check the transaction if its payee is outside, and return whether it is. Raises RefusedError."""
        view, transaction = self._view, operation.transaction
        is_settlement = pay.purpose == pb.PURPOSE_SETTLEMENT
        is_named = is_settlement or is_outside(pay.payee)
        institution = pay.payee.institution if is_named else self._route(key, pay, transaction)
        if not is_named and not institution:
            return False
        payer = parties.find(view, key, pay.payer, pay.currency)
        is_own = payer.kind in BUSINESS_KEYS and parties.own_account(key, payer.account_number) is not None
        if not is_named and not (is_own and payer.kind in MERCHANT_KEYS):
            return False
        parties.require(key, RIGHT_PAY_OUT)
        rules.check_form(view, pay)
        if not is_own or pay.consent_id or pay.code:
            sentence = "must be one of this API key's accounts, because the payee is at another institution"
            raise RefusedError(common.REASON_FORBIDDEN, "payer", sentence)
        operation.account_number = payer.account_number
        transaction.payer.CopyFrom(payer)
        transaction.amount_minor, transaction.currency = pay.amount_minor, pay.currency
        transaction.reference = rules.checked_reference(pay.reference, REFERENCE_CHARACTERS_MAX)
        self._name_payee(pay, institution, transaction)
        order = rules.valid_order(view, operation)
        if (price := priced(view, order, view.time_ns())).price_refusal:
            raise refused_by(price.price_refusal)
        assert order.promise.outside is not None
        party = order.promise.outside
        if _currency_at(view, transaction, party.institution) != (transaction.payee_currency or pay.currency):
            sentence = "is paid in another currency; an international transfer must name that currency's country"
            raise RefusedError(common.REASON_CURRENCY_NOT_SUPPORTED, "payee", sentence)
        transaction.payee.CopyFrom(outside_payee(transaction.kind, party))
        transaction.fee_minor, transaction.payee_amount_minor = price.fee.fee_minor, party.receive_minor
        add_taxes(transaction, price.fee)
        return True

    def _route(self, key: ApiKey, pay: pb.Pay, transaction: pb.Transaction) -> str:
        """Return the provider of a phone number that has no account here, or ""."""
        view, payee, currency = self._view, pay.payee, transaction.payee_currency or pay.currency
        plan = rails.plan_now(view, pay.currency) if payee.kind == "msisdn" and pay.purpose in _TO_A_PHONE else None
        if plan is None or not plan.wallets or payee.also or len(payee.number) > NUMBER_CHARACTERS_MAX:
            return ""
        wallet = plan.wallet_of(normalised(payee.number, currency))
        if not wallet or (plan.wallets[wallet].currency or plan.currency) != currency:
            return ""
        return "" if parties.find(view, key, payee, currency).account_number else wallet

    def _name_payee(self, pay: pb.Pay, institution: str, transaction: pb.Transaction) -> None:
        """Set the payment's kind and payee. A transfer to the payer's own registered bank account is a settlement."""
        named, own = pay.payee, rails.registered(self._view, transaction.payer.account_number)
        if pay.purpose == pb.PURPOSE_SETTLEMENT and own is None:
            raise RefusedError(common.REASON_NOT_ALLOWED, "payer", "has no registered bank account")
        if pay.purpose == pb.PURPOSE_SETTLEMENT and own is not None and not named.number:
            named, institution = common.Party(kind=BANK_ACCOUNT, number=own.account), own.institution
        if named.kind not in _KINDS or pay.purpose not in _PURPOSES[_KINDS[named.kind]] or named.also:
            raise RefusedError(common.REASON_NOT_ALLOWED, "payee", "cannot be paid with this type of payment")
        institution = _institution(rails.plan_now(self._view, pay.currency), named.kind, institution)
        transaction.kind = _KINDS[named.kind]
        if own and (named.kind, institution, named.number) == (BANK_ACCOUNT, own.institution, own.account):
            transaction.kind = PaymentKind.SETTLE_TO_BANK
        elif pay.purpose == pb.PURPOSE_SETTLEMENT:
            raise RefusedError(common.REASON_NOT_ALLOWED, "payee", "must be the payer's registered bank account")
        elif transaction.payer.kind not in MERCHANT_KEYS:
            sentence = "is an agent, whose float can go only to its registered bank account"
            raise RefusedError(common.REASON_NOT_ALLOWED, "payer", sentence)
        transaction.payee.CopyFrom(common.Party(kind=named.kind, number=named.number[:100], institution=institution))

    def look_up(self, operation: pb.Operation) -> Next | None:
        """Return the step that asks the partner, or None once the transaction has its quote. Raises RefusedError."""
        transaction = operation.transaction
        if transaction.quote or transaction.kind == PaymentKind.SETTLE_TO_BANK:
            return None
        if (quote := self._answers.pop(operation.operation_id, None)) is None:
            return Next(work=partial(self._ask, stored.copied(operation)))
        _raise_refusal(quote)
        transaction.quote, transaction.rate, transaction.payee.name = quote.quote, quote.rate, quote.payee_name
        transaction.payee_amount_minor = quote.payee_amount_minor
        if operation.order.HasField("quotation"):
            operation.expire_time_ns = quote.expire_time_ns
        return None

    async def _ask(self, operation: pb.Operation) -> None:
        quote = await self._quotes.quote(outgoing_payment(operation.transaction), limits_names=False)
        self._answers[operation.operation_id] = quote
        if len(self._answers) > ANSWERS_KEPT_MAX:
            self._answers.popitem(last=False)

    async def get_account(
        self, key: ApiKey, request: accounts_pb2.GetAccountRequest
    ) -> accounts_pb2.GetAccountResponse:
        """Return the name that the partner gives for an account at another institution."""
        parties.require(key, RIGHT_PAY_OUT)
        named = request.account
        own = next((one for one in key.accounts if one.kind in MERCHANT_KEYS), None)
        if own is None or request.needs_balance or named.kind not in _KINDS:
            sentence = "only a key with a till or a paybill can ask another institution, and only for a name"
            raise RefusedError(common.REASON_FORBIDDEN, "account", sentence)
        institution = _institution(rails.plan_now(self._view, own.currency), named.kind, named.institution)
        payment = outgoing_payment(pb.Transaction(
            kind=_KINDS[named.kind], payer=common.Party(number=own.number), currency=own.currency,
            payee=common.Party(number=named.number[:100], institution=institution),
            amount_minor=minor_like(_NAME_CHECK_KES_MINOR, CURRENCIES[own.currency]) or 1,
        ))  # fmt: skip
        quote = await self._quotes.quote(payment, limits_names=False)
        if quote.status == PaymentStatus.AMOUNT_OUTSIDE_TARIFF and quote.payer_limit_minor:
            payment.amount_minor = quote.payer_limit_minor
            quote = await self._quotes.quote(payment, limits_names=False)
        if quote.status == PaymentStatus.PAYEE_NOT_FOUND:
            raise RefusedError(common.REASON_NOT_FOUND, "account", "there is no such account")
        _raise_refusal(quote)
        party = common.Party(
            kind=named.kind, number=quote.payee_number, name=quote.payee_name, institution=institution,
            institution_name=quote.institution_name,
        )  # fmt: skip
        account = accounts_pb2.Account(party=party, name=party.name, status=accounts_pb2.ACCOUNT_STATUS_OPEN)
        return accounts_pb2.GetAccountResponse(account=account)

    def show(self, operation: pb.Operation) -> None:
        """Add what the partner reported after the delivery: prepaid tokens, or a reversal."""
        transaction, number = operation.transaction, stored.number_of(operation.transaction.payment_id)
        if operation.state != pb.STATE_COMPLETED:
            return
        if rails.is_refunded(self._view, number):
            sentence = "the partner reversed the payment after confirming it; the amount and the fee were returned"
            operation.state, transaction.returned_minor = pb.STATE_FAILED, transaction.amount_minor
            operation.refusal.CopyFrom(common.Refusal(reason=common.REASON_REFUSED, sentence=sentence))
        elif transaction.kind == PaymentKind.PAY_UTILITY:
            tokens, transaction.units = rails.tokens_of_payment(self._view, number)
            transaction.tokens[:] = tokens


def is_outside(party: common.Party) -> bool:
    return party.kind in (BANK_ACCOUNT, BILLER_ACCOUNT, _WALLET_ACCOUNT) or bool(party.institution)


def _institution(plan: rails.Plan | None, kind: str, named: str) -> str:
    """Return the ID of the institution that has this ID or, for a bank, this code. Raises RefusedError."""
    if plan is not None:
        if named in (plan.banks if kind == BANK_ACCOUNT else plan.billers if kind == BILLER_ACCOUNT else plan.wallets):
            return named
        by_code = [key for key, bank in plan.banks.items() if kind == BANK_ACCOUNT and bank.code == named]
        if len(by_code) == 1:
            return by_code[0]
    raise RefusedError(common.REASON_PAYEE_NOT_FOUND, "payee", "must name an institution that the operator can pay")


def _currency_at(view: LedgerView, transaction: pb.Transaction, institution: str) -> str:
    plan = rails.plan_now(view, transaction.currency) if transaction.kind == PaymentKind.SEND_TO_WALLET else None
    return (plan.wallets[institution].currency if plan is not None else "") or transaction.currency


def _raise_refusal(quote: QuotePaymentResponse) -> None:
    if quote.status:
        error = refused_by(quote.status)
        if quote.status == PaymentStatus.PROVIDER_REFUSED:
            error.refusal.sentence = "the payee's institution refused the payment or did not answer; nothing was paid"
        raise error
