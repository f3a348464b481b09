"""Builds the orders of international transfers, which are quoted first and then paid at the quoted rate.

For example, the payer pays KES/liquidity, the fee and the duty, and UGX/liquidity pays the receiver. The legs are
linked, so all or none apply. The rate is a setting (node/payments/rates), and the payer's fee comes from the tariff of
the payer's currency. A payment must present its quote, and is refused if the quote has expired, was for another
payment, or had another fee.
"""

from __future__ import annotations

from kibubu.payments.v1 import payments_pb2
from msgspec.structs import replace

from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import normalised
from node.ledger.columns import AccountFlag, Column
from node.ledger.statuses import PaymentStatus, TransferCode
from node.payments.plan import Leg, content_hash
from node.payments.rates import VALID_S_MAX, Quote, converted_minor, verified_quote
from node.products.remittances.terms import RATES, REMITTANCE, rate_in
from node.service.payments.order import NOT_PRICED, Order, Posting, Promise, Request
from node.service.payments.view import LedgerView


def send(view: LedgerView, request: Request) -> Order | PaymentStatus:
    payment = request.payment
    ledger, target = view.tariffs.ledger_of(payment.currency), CURRENCIES.get(payment.payee_currency)
    if not ledger or payment.currency not in CURRENCIES or target is None or target.number == ledger:
        return PaymentStatus.CURRENCY_DIFFERS
    payer, payer_account = view.parties.caller(ledger, request.terms.payer_keys, payment, request.first_caller)
    if not payer_account:
        return PaymentStatus.PAYER_NOT_FOUND
    payee = normalised(payment.payee, payment.payee_currency)
    receiver = view.parties.account(target.number, "msisdn", payee)
    what = f"{payment.payee_currency} {payment.quote.hex()}"
    order = Order(
        payment_id=request.payment_id,
        terms=REMITTANCE,
        ledger=ledger,
        payer_account=payer_account,
        payee_account=_liquidity(view, payment.currency),
        amount_minor=max(payment.amount_minor, 0),
        reference=payee.encode(),
        content_hash=content_hash(
            REMITTANCE.kind, payer, payee or payment.payee, payment.amount_minor, payment.currency, what
        ),
        signer_account=payer_account,
        payee_name=view.parties.name_of(receiver),
    )
    order = _checked(view, order, payment, receiver)
    return _quoted(view, order, payment, receiver) if request.is_quote else _promised(view, order, payment, receiver)


def _liquidity(view: LedgerView, currency: str) -> int:
    return view.parties.account(CURRENCIES[currency].number, "system", f"{currency}/liquidity")


def _checked(view: LedgerView, order: Order, payment: payments_pb2.Payment, receiver: int) -> Order:
    if payment.amount_minor <= 0:
        order = order.refused(PaymentStatus.AMOUNT_MUST_BE_POSITIVE)
    if payment.reference:
        order = order.refused(PaymentStatus.REFERENCE_MALFORMED)
    if not receiver:
        order = order.refused(PaymentStatus.PAYEE_NOT_FOUND)
    if view.parties.kind_of(receiver) not in REMITTANCE.payee_kinds:
        order = order.refused(PaymentStatus.PAYEE_IS_NO_CUSTOMER)
    flags = int(view.store.columns[receiver, Column.FLAGS])
    if flags & AccountFlag.CLOSED:
        order = order.refused(PaymentStatus.PAYEE_CLOSED)
    if flags & AccountFlag.FROZEN:
        order = order.refused(PaymentStatus.PAYEE_FROZEN)
    if not order.payee_account or not _liquidity(view, payment.payee_currency):
        order = order.refused(PaymentStatus.OPERATOR_ACCOUNT_MISSING)
    return order


def _quoted(view: LedgerView, order: Order, payment: payments_pb2.Payment, receiver: int) -> Order:
    stored = view.store.document(RATES, f"{payment.currency}/{payment.payee_currency}")
    if stored is None or (rate := rate_in(stored.body)).is_too_old(view.time_ns() - stored.timestamp_ns):
        return order.refused(PaymentStatus.RATE_MISSING)
    source, target = CURRENCIES[payment.currency], CURRENCIES[payment.payee_currency]
    minor = converted_minor(order.amount_minor, rate, source.exponent, target.exponent)
    expires_ns = view.time_ns() + rate.valid_s * 1_000_000_000
    quote = Quote(
        source.number, target.number, order.payer_account, receiver, order.amount_minor, minor, NOT_PRICED,
        stored.version, expires_ns,
    )  # fmt: skip
    return _converted(view, order, payment, quote, rate.text)


def _promised(view: LedgerView, order: Order, payment: payments_pb2.Payment, receiver: int) -> Order:
    keys = view.key_ring.accepted(VALID_S_MAX, view.time_ns())
    quote = next(filter(None, (verified_quote(key, payment.quote) for key in keys)), None)
    target = CURRENCIES[payment.payee_currency].number
    ordered = (order.ledger, target, order.payer_account, receiver, order.amount_minor)
    if quote is None or ordered != (
        quote.from_ledger, quote.to_ledger, quote.payer_account, quote.payee_account, quote.amount_minor,
    ):  # fmt: skip
        return order.refused(PaymentStatus.QUOTE_MALFORMED)
    if view.time_ns() >= quote.expires_ns:
        order = order.refused(PaymentStatus.QUOTE_HAS_EXPIRED)
    return _converted(view, order, payment, quote)


def _converted(view: LedgerView, order: Order, payment: payments_pb2.Payment, quote: Quote, rate: str = "") -> Order:
    """Add the leg that pays the receiver in the other currency, or refuse the order if that leg is impossible."""
    liquidity, minor = _liquidity(view, payment.payee_currency), quote.payee_amount_minor
    if minor <= 0:
        order = order.refused(PaymentStatus.AMOUNT_TOO_SMALL_TO_CONVERT)
    if view.history.available_minor(liquidity) < minor:
        order = order.refused(PaymentStatus.RATE_MISSING)
    leg = Leg(liquidity, quote.payee_account, minor, TransferCode.CONVERTED, quote.to_ledger)
    return replace(order, promise=Promise(quote=quote, rate=rate), posting=Posting(more_legs=[leg]))
