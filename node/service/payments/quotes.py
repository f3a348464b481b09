"""Quotes: the payee, the fee and any refusal that can be shown before the PIN is asked for. Nothing is logged."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import replace

from kibubu.payments.v1 import payments_pb2

from kibubu_client.country_clock import COUNTRY_CLOCKS
from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import currency_of_phone, is_abroad, normalised
from node.ledger.statuses import PaymentStatus, TransferCode
from node.ledger.tiers import NS
from node.payments.kinds import BUSINESS_KEYS, Signer
from node.payments.status_categories import gsma_error
from node.service.limits import QUOTE_REMEMBERED_S, QUOTES_REMEMBERED_MAX
from node.service.payments.named_taxes import add_taxes
from node.service.payments.order import OK, Order
from node.service.payments.stages.intake import order_to_quote
from node.service.payments.stages.outcome import add_request_kind
from node.service.payments.stages.pricing import priced
from node.service.payments.stages.validation import refusal_before_pin
from node.service.payments.usage import add_limit
from node.service.payments.view import LedgerView

_ID_BYTES = 16


def quote_of(view: LedgerView, payment: payments_pb2.Payment) -> payments_pb2.QuotePaymentResponse:
    order, now_ns = order_to_quote(view, payment), view.time_ns()
    if isinstance(order, PaymentStatus):
        error = gsma_error(order)
        return payments_pb2.QuotePaymentResponse(
            status=order, status_name=order.name.lower(), gsma_category=error.category, gsma_code=error.code
        )
    price = priced(view, order, now_ns)
    status = refusal_before_pin(view, price, now_ns)
    error, fee, payer_name = gsma_error(status), price.fee, view.parties.name_of(order.payer_account)
    asks_back = order.terms.code is TransferCode.REVERSAL and order.terms.signer is Signer.PAYEE
    response = payments_pb2.QuotePaymentResponse(
        status=status,
        status_name=status.name.lower(),
        payee_name=order.payee_name,
        fee_minor=fee.fee_minor,
        excise_minor=fee.excise_minor,
        tariff_version=price.tariff_version,
        payer_name=payer_name,
        gsma_category=error.category,
        gsma_code=error.code,
        commission_minor=fee.commission_minor,
        payee_fee_minor=fee.payee_fee_minor,
        amount_minor=order.amount_minor,
        stop_s=price.stop_s,
        request_kind=payments_pb2.PaymentKind.ValueType(order.shown_as),
        asked_name=payer_name if asks_back else "",
        asked_number=view.parties.shown(order.payer_account)[1] if asks_back else "",
        payee_number=_payee_number(view, order, payment),
        payee_account=order.payee_account if order.terms.payee_key and payment.payee else 0,
        earlier=view.repeats.to_quote(order, payment, now_ns) if order.refusal is OK else None,
    )
    add_taxes(response, fee)
    if order.promise.hides_amount:
        response.amount_minor = response.commission_minor = 0
    if payment.kind == payments_pb2.PAYMENT_KIND_PAY_REQUEST:
        add_request_kind(response, order)
        response.requester_name, response.requester_number = order.promise.requester
    if (outside := order.promise.outside) is not None:
        outside.add_to(response)
        response.payee_number = outside.number
    if (funding := price.funding) is not None and status is OK:
        response.borrow_minor, response.borrow_fee_minor = funding.amount_minor, funding.cost_minor
        response.borrow_daily_fee_minor, response.borrow_cap_minor = funding.daily_cost_minor, funding.costs_max_minor
        response.borrow_due_time_ns, response.borrow_terms_number = funding.due_ns, funding.terms_number
        response.borrow_lender_name = view.parties.name_of(funding.lender)
    if status is not OK:
        add_limit(response, view.store.columns[order.payer_account], view.store.tiers, now_ns)
        if possible_minor := _possible_minor(view, order, status, now_ns):
            response.payer_limit_minor = possible_minor
    elif (quote := order.promise.quote) is not None:
        response.quote = replace(quote, fee_minor=fee.fee_minor).sealed(view.pin_key)
        response.payee_amount_minor, response.expire_time_ns = quote.payee_amount_minor, quote.expires_ns
        response.payee_currency, response.rate = payment.payee_currency, order.promise.rate
    return response


def _payee_number(view: LedgerView, order: Order, payment: payments_pb2.Payment) -> str:
    """Return the payee's number as typed, if one was typed. The account's other numbers must stay private."""
    if payment.kind == payments_pb2.PAYMENT_KIND_PAY_REQUEST and not order.terms.ends_abroad:
        return view.parties.shown(order.payee_account)[1]
    if order.terms.payee_is_number:
        return order.reference.decode() if order.terms.ends_abroad else normalised(payment.payee, payment.currency)
    if order.terms.reference_is_payment:
        return view.parties.shown(order.payee_account)[1]
    return payment.payee


def _possible_minor(view: LedgerView, order: Order, status: PaymentStatus, now_ns: int) -> int:
    """Return the nearest amount that would be accepted, from the agent's float or the tariff, or else 0."""
    if status is PaymentStatus.AGENT_HAS_NOT_ENOUGH_FLOAT:
        return max(view.history.available_minor(order.payer_account), 0)
    if status is not PaymentStatus.AMOUNT_OUTSIDE_TARIFF:
        return 0
    tariff = view.tariffs.in_force(order.ledger, now_ns)
    table = tariff.tables.get(order.terms.priced_as or order.terms.kind) if tariff is not None else None
    return order.promise.possible_minor or (table.nearest_minor(order.amount_minor) if table is not None else 0)


class FirstQuotes:
    """Remembers, in memory only, the first quote under each payment ID if it was a refusal or a duplicate warning.

    USSD edges share no state. This tells an edge whether another edge asked for the PIN, a correction or a
    confirmation. A new quote could differ, for example because an agent has received float since then.
    """

    def __init__(self, time_ns: Callable[[], int], quotes_max: int = QUOTES_REMEMBERED_MAX) -> None:
        self._time_ns, self._quotes_max = time_ns, quotes_max
        self._kept: OrderedDict[bytes, tuple[int, bytes]] = OrderedDict()  # Expiry time, and the quote or b"".

    def note(self, quote_id: bytes, quote: payments_pb2.QuotePaymentResponse) -> None:
        if len(quote_id) != _ID_BYTES or self._first(quote_id) is not None:
            return
        first = quote.SerializeToString() if quote.status or quote.HasField("earlier") else b""
        now_ns = self._time_ns()
        self._kept[quote_id] = now_ns + QUOTE_REMEMBERED_S * NS, first
        self._kept.move_to_end(quote_id)
        if len(self._kept) > self._quotes_max or next(iter(self._kept.values()))[0] <= now_ns:
            self._kept.popitem(last=False)

    def of(self, quote_id: bytes) -> payments_pb2.QuotePaymentResponse | None:
        first = self._first(quote_id)
        return payments_pb2.QuotePaymentResponse.FromString(first) if first else None

    def _first(self, quote_id: bytes) -> bytes | None:
        kept = self._kept.get(quote_id)
        return kept[1] if kept is not None and self._time_ns() < kept[0] else None


def identify_number(view: LedgerView, typed: payments_pb2.TypedNumber) -> payments_pb2.NumberIdentity:
    """Identify a typed number as a phone, till, paybill or agent, so that the menu can point out a mix-up early."""
    parties, ledger = view.parties, view.tariffs.ledger_of(typed.currency)
    msisdn = normalised(typed.number, typed.currency)
    owner = parties.account(ledger, "msisdn", msisdn)
    identity = payments_pb2.NumberIdentity(msisdn=msisdn, has_account=bool(owner))
    for key in BUSINESS_KEYS:
        if owner:
            setattr(identity, key, parties.handle_of(owner, key))
        elif parties.account(ledger, key, typed.number.strip()):
            setattr(identity, key, typed.number.strip())
    if not owner and is_abroad(msisdn, typed.currency):
        currency = currency_of_phone(msisdn)
        if currency == typed.currency or not (currency in COUNTRY_CLOCKS or view.tariffs.ledger_of(currency)):
            currency = ""  # No remittance can reach this number.
        identity.is_abroad, identity.payee_currency = True, currency
        identity.has_account = bool(currency and parties.account(CURRENCIES[currency].number, "msisdn", msisdn))
    return identity
