"""Builds the orders of kinds that need no product: sends, tills, bills, airtime, cash in and out, float and payouts."""

from __future__ import annotations

from msgspec.structs import replace

from kibubu_client.phones import normalised
from node.ledger.records import REFERENCE_BYTES_MAX
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import AIRTIME_BY_PROVIDER, AIRTIME_WAITS_S, KindTerms
from node.payments.plan import content_hash
from node.service.payments.extensions import ORDER_MAKERS
from node.service.payments.order import OK, Order, Posting, Request
from node.service.payments.view import LedgerView

RESERVED_AIRTIME = Posting(waits_s=AIRTIME_WAITS_S, waits_as=PaymentStatus.PROVIDER_HAS_NOT_ANSWERED)


def pay(view: LedgerView, request: Request) -> Order | PaymentStatus:
    terms, payment, parties = request.terms, request.payment, view.parties
    amount_minor, currency, reference = payment.amount_minor, payment.currency, payment.reference
    ledger = view.tariffs.ledger_of(currency)
    if not ledger:
        return PaymentStatus.CURRENCY_DIFFERS
    payer, payer_account = parties.caller(ledger, terms.payer_keys, payment, request.first_caller)
    if not payer_account:
        return PaymentStatus.PAYER_NOT_FOUND
    payee = normalised(payment.payee, currency) if terms.payee_is_number else payment.payee
    payee_account = parties.payee(ledger, terms, payee)
    refusal = OK
    if amount_minor <= 0:
        refusal = PaymentStatus.AMOUNT_MUST_BE_POSITIVE
    elif not reference_is_well_formed(terms, reference):
        refusal = PaymentStatus.REFERENCE_MALFORMED
    elif not payee_account:
        refusal = PaymentStatus.PAYEE_NOT_FOUND
    elif payee_account == payer_account:
        refusal = PaymentStatus.PAYER_IS_PAYEE
    elif terms.payer_kinds and parties.kind_of(payer_account) not in terms.payer_kinds:
        refusal = terms.not_of_payer_kind
    return Order(
        payment_id=request.payment_id,
        terms=terms,
        ledger=ledger,
        content_hash=content_hash(terms.kind, payer, payee or payment.payee, amount_minor, currency, reference),
        signer_account=payer_account,
        payer_account=payer_account,
        payee_account=payee_account,
        payee_name=payee if terms.reference_is_payee else parties.name_of(payee_account),
        amount_minor=max(amount_minor, 0),
        reference=(payee if terms.reference_is_payee else reference).encode()[:REFERENCE_BYTES_MAX],
        refusal=refusal,
    )


def reference_is_well_formed(terms: KindTerms, reference: str) -> bool:
    if terms.reference_is_payee:
        return not reference
    if terms.reference_needed and not reference.strip():
        return False
    return len(reference.encode()) <= REFERENCE_BYTES_MAX and reference.isprintable()


def buy_airtime(view: LedgerView, request: Request) -> Order | PaymentStatus:
    """Return the order for airtime. If a provider is configured, the money is reserved until the provider answers."""
    order = pay(view, request)
    if isinstance(order, PaymentStatus) or not view.airtime_waits:
        return order
    return replace(order, terms=AIRTIME_BY_PROVIDER, posting=RESERVED_AIRTIME)


ORDER_MAKERS[PaymentKind.BUY_AIRTIME] = buy_airtime
