"""Builds the orders of outgoing payments. Each reserves its money in the account of the partner that delivers it."""

from __future__ import annotations

import dataclasses
from typing import NamedTuple

import msgspec
from kibubu.payments.v1 import payments_pb2
from kibubu.payments.v1.payments_pb2 import Payment
from msgspec.structs import replace

from kibubu_client.phones import normalised
from node.ledger.records import REFERENCE_BYTES_MAX
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import MERCHANT_KEYS, NOT_AGENTS
from node.payments.plan import content_hash
from node.products.rails import kinds
from node.products.rails.bank_accounts import BANK_ACCOUNT
from node.products.rails.destinations import (
    DESTINATION,
    QUOTE_VALID_S,
    Destination,
    account_number,
    verified_quote,
)
from node.products.rails.plan import Institution, Partner, Plan
from node.products.rails.routes import ACCOUNT_PREFIX, routes_of
from node.service.payments import plain_orders
from node.service.payments.blocked_parties import BlockedParties
from node.service.payments.extensions import RoutedOrders
from node.service.payments.order import Order, Posting, Promise, Request
from node.service.payments.view import LedgerView

_RESERVED = Posting(waits_as=PaymentStatus.PROVIDER_HAS_NOT_ANSWERED)  # without a time-out


class Routed(NamedTuple):
    """An order to an institution, before any quote of the partner is applied."""

    order: Order
    partner: str = ""
    destination: Destination = Destination()

    @property
    def subject(self) -> bytes:
        """Everything that a partner's quote depends on."""
        order = self.order
        destination = replace(self.destination, note="", institution_name="")
        return msgspec.msgpack.encode(
            (int(order.terms.kind), order.payer_account, order.payee_account, order.amount_minor, destination)
        )


def _airtime_order(view: LedgerView, request: Request) -> Order | PaymentStatus:
    """Return the order for airtime from the number's partner. Without a route, no payee is found."""
    payment = request.payment
    plan = routes_of(view).in_force(payment.currency, view.time_ns())
    msisdn = normalised(payment.payee, payment.currency)
    partner = plan.airtime_partner(msisdn) if plan is not None else ""
    terms = dataclasses.replace(request.terms, payee_system=ACCOUNT_PREFIX + partner)
    order = plain_orders.pay(view, replace(request, terms=terms))
    if isinstance(order, PaymentStatus):
        return order
    order = replace(order, terms=request.terms, posting=_RESERVED)
    if plan is None or not partner:
        return order.refused(PaymentStatus.PAYEE_NOT_FOUND)
    return _admitted(view, _unless_blocked(view, order, msisdn), plan.partners[partner])


def _airtime_account(view: LedgerView, payment: Payment, payer: int, msisdn: str, now_ns: int) -> int:
    routes, currency, amount_minor = routes_of(view), payment.currency, payment.amount_minor
    if (plan := routes.in_force(currency, now_ns)) is None or not (name := plan.airtime_partner(msisdn)):
        return 0
    if view.cached(BlockedParties).has(msisdn):
        return 0
    partner, account = plan.partners[name], view.parties.system(view.tariffs.ledger_of(currency), ACCOUNT_PREFIX + name)
    return (
        account if partner.nearest_minor(amount_minor) == amount_minor and not routes.is_full(partner, account) else 0
    )


buy_airtime = RoutedOrders(_airtime_order, _airtime_account, _RESERVED)


def pay_institution(view: LedgerView, request: Request) -> Order | PaymentStatus:
    """Return the order for a bill, another wallet or a bank account, with what the partner's quote promised."""
    routed = route(view, request)
    if isinstance(routed, PaymentStatus):
        return routed
    order, destination, sealed = routed.order, routed.destination, request.payment.quote
    if sealed and not order.refusal:
        quote = verified_quote(view.key_ring.accepted(QUOTE_VALID_S, view.time_ns()), routed.subject, sealed)
        if quote is None:
            order = order.refused(PaymentStatus.QUOTE_MALFORMED)
        elif view.time_ns() >= quote.expire_time_ns:
            order = order.refused(PaymentStatus.QUOTE_HAS_EXPIRED)
        else:
            destination = replace(destination, name=quote.name, receive_minor=quote.receive_minor, code=quote.code)
    elif order.terms is kinds.SEND_ABROAD and not request.is_quote:  # Otherwise the partner could choose any rate.
        order = order.refused(PaymentStatus.QUOTE_MALFORMED)
    order = _unless_blocked(view, order, destination.account, destination.name)
    destination = replace(destination, payer_account=order.payer_account)
    # The request ID is a hash of the record. With the name in it, it would confirm a guess after an erasure.
    request_id = DESTINATION.put(order.payment_id, replace(destination, name=""), replaces_version=0).request_id
    command = DESTINATION.put(order.payment_id, destination, request_id=request_id, replaces_version=0)
    return replace(
        order,
        payee_name=destination.name or destination.account,
        promise=replace(order.promise, outside=destination.party),
        posting=replace(_RESERVED, command=command),
    )


def route(view: LedgerView, request: Request) -> Routed | PaymentStatus:
    terms, payment = request.terms, request.payment
    ledger = view.tariffs.ledger_of(payment.currency)
    if not ledger:
        return PaymentStatus.CURRENCY_DIFFERS
    payer, payer_account = view.parties.caller(ledger, terms.payer_keys or MERCHANT_KEYS, payment, request.first_caller)
    if not payer_account:
        return PaymentStatus.PAYER_NOT_FOUND
    # The hash leaves out the quote and the routes, so that a retry is recognised after either has changed.
    payee = normalised(payment.payee, payment.currency) if terms.kind is PaymentKind.SEND_TO_WALLET else ""
    named = f"{payment.institution}\x1f{payee or payment.payee}"
    order = Order(
        payment_id=request.payment_id, terms=terms, ledger=ledger, signer_account=payer_account,
        content_hash=content_hash(terms.kind, payer, named, payment.amount_minor, payment.currency, payment.reference),
        payer_account=payer_account, amount_minor=max(payment.amount_minor, 0),
    )  # fmt: skip
    if payment.amount_minor <= 0:
        order = order.refused(PaymentStatus.AMOUNT_MUST_BE_POSITIVE)
    if len(payment.reference.encode()) > REFERENCE_BYTES_MAX or not payment.reference.isprintable():
        order = order.refused(PaymentStatus.REFERENCE_MALFORMED)
    # An agent's float leaves only to the agent's own bank account, so that a thief with the phone cannot empty it.
    if view.parties.kind_of(payer_account) not in (terms.payer_kinds or NOT_AGENTS):
        return Routed(order.refused(terms.not_of_payer_kind if terms.payer_kinds else PaymentStatus.KIND_UNKNOWN))
    plan = routes_of(view).in_force(payment.currency, view.time_ns())
    found = _destination(view, plan, order, payment) if plan is not None else None
    if plan is None or found is None:
        return Routed(order.refused(PaymentStatus.PAYEE_NOT_FOUND))
    institution, destination = found
    order = replace(
        order, payee_account=view.parties.system(ledger, ACCOUNT_PREFIX + institution.partner),
        terms=terms if destination.receive_currency == payment.currency else kinds.SEND_ABROAD,
        reference=destination.account.encode()[:REFERENCE_BYTES_MAX], whole_reference=destination.account,
    )  # fmt: skip
    if not order.payee_account:
        order = order.refused(PaymentStatus.OPERATOR_ACCOUNT_MISSING)
    order = _limited(_admitted(view, order, plan.partners[institution.partner]), institution)
    return Routed(order, institution.partner, destination)


def _destination(
    view: LedgerView, plan: Plan, order: Order, payment: payments_pb2.Payment
) -> tuple[Institution, Destination] | None:
    """Return the institution and the account that a payment names, or None if it names none that can be paid."""
    kind, key, typed, name, currency = order.terms.kind, payment.institution, payment.payee, "", plan.currency
    institution: Institution | None
    if kind is PaymentKind.SETTLE_TO_BANK:
        own = BANK_ACCOUNT.read_or_empty(view.store, order.payer_account)
        if key not in ("", own.institution) or typed not in ("", own.account):  # The payer was shown another account.
            return None
        key, typed, name = own.institution, own.account, own.name
    if kind is PaymentKind.SEND_TO_WALLET:
        key = key or plan.wallet_of(normalised(typed, currency))
        institution = wallet = plan.wallets.get(key)
        currency = wallet.currency or currency if wallet is not None else currency
        account = normalised(typed, currency)
    else:
        institution = (plan.billers if kind is PaymentKind.PAY_UTILITY else plan.banks).get(key)
        account = account_number(typed, institution) if institution is not None else ""
    if institution is None or not account:
        return None
    return institution, Destination(
        institution=key, institution_name=institution.name, code=institution.code, account=account, name=name,
        receive_currency=currency, note=payment.reference,
    )  # fmt: skip


def _unless_blocked(view: LedgerView, order: Order, number: str, name: str = "") -> Order:
    return order.refused(PaymentStatus.PAYEE_FROZEN) if view.cached(BlockedParties).has(number, name) else order


def _admitted(view: LedgerView, order: Order, partner: Partner) -> Order:
    if routes_of(view).is_full(partner, order.payee_account):
        order = order.refused(PaymentStatus.PROVIDER_REFUSED)
    return _limited(order, partner)


def _limited(order: Order, limits: Partner | Institution) -> Order:
    possible_minor = limits.nearest_minor(order.amount_minor)
    if possible_minor == order.amount_minor:
        return order
    return replace(order, promise=Promise(possible_minor=possible_minor)).refused(PaymentStatus.AMOUNT_OUTSIDE_TARIFF)
