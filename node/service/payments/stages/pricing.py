"""Pricing: sets each payment's fee from the tariff in force, and checks it against the fee that was quoted."""

from __future__ import annotations

from collections.abc import Sequence

from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import Agent
from node.payments.tariffs import Tariff
from node.service.payments.deposits import paid_as_one
from node.service.payments.order import NOT_PRICED, OK, Order
from node.service.payments.rules import StagedPayment
from node.service.payments.view import LedgerView

BEARER_IS_CHOSEN = frozenset({PaymentKind.PAY_BILL, PaymentKind.PAY_TILL})  # The merchant chooses who pays the fee.


def price_all(view: LedgerView, payments: Sequence[StagedPayment], now_ns: int) -> None:
    tariffs = {ledger: view.tariffs.in_force(ledger, now_ns) for ledger in {one.order.ledger for one in payments}}
    for one in payments:
        if one.order.terms.is_priced:
            one.price_refusal = _price(view, one, tariffs[one.order.ledger], now_ns)


def priced(view: LedgerView, order: Order, now_ns: int) -> StagedPayment:
    payment = StagedPayment(order)
    price_all(view, [payment], now_ns)
    return payment


def _price(view: LedgerView, payment: StagedPayment, tariff: Tariff | None, now_ns: int) -> PaymentStatus:
    order = payment.order
    kind, promise = order.terms.priced_as or order.terms.kind, order.promise
    if tariff is None or kind not in tariff.tables:
        return PaymentStatus.TARIFF_MISSING
    payment.tariff_version = tariff.version
    if not order.posting.first_id:  # A payment that answers a request or an API order has no mistyped payee to stop.
        payment.stop_s = tariff.tables[kind].stop_s
    bearer = view.parties.bearer(order.payee_account) if kind in BEARER_IS_CHOSEN else ""
    if (fee := tariff.fee(kind, order.amount_minor, bearer)) is None:
        return PaymentStatus.AMOUNT_OUTSIDE_TARIFF
    if fee.commission_minor and order.terms.agent is Agent.PAYER:
        fee = paid_as_one(view, order, fee, tariff, now_ns)
    payment.fee = fee
    if fee.commission_minor and not view.parties.can_pay_agents(order.ledger):
        return PaymentStatus.OPERATOR_ACCOUNT_MISSING
    for tax in fee.taxes + fee.payee_taxes:
        if not view.parties.tax_account(order.ledger, tax.account):
            return PaymentStatus.OPERATOR_ACCOUNT_MISSING
    if promise.quote is not None and promise.quote.fee_minor not in (NOT_PRICED, fee.fee_minor):
        return PaymentStatus.QUOTE_HAS_EXPIRED
    if promise.fee_max_minor is not None and fee.fee_minor > promise.fee_max_minor:
        return PaymentStatus.PRICE_HAS_CHANGED
    return OK
