"""Stage 2, price: what an order costs by the tariff in force, and whether that keeps what its payer was promised."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import Agent
from node.payments.tariffs import Fee, Tariff
from node.service.payments.deposits import paid_as_one
from node.service.payments.order import NOT_PRICED, OK, Order
from node.service.payments.view import LedgerView

BEARER_IS_CHOSEN = frozenset({PaymentKind.PAY_BILL, PaymentKind.PAY_TILL})
_NO_FEE = Fee(0, 0)


class Price(Struct, frozen=True, gc=False):
    fee: Fee = _NO_FEE
    tariff_version: int = 0
    stop_s: int = 0  # so long its payer may stop it
    refusal: PaymentStatus = OK


def price_all(view: LedgerView, orders: Sequence[Order], now_ns: int) -> list[Price]:
    tariffs = {ledger: view.tariffs.in_force(ledger, now_ns) for ledger in {order.ledger for order in orders}}
    return [_price(view, order, tariffs[order.ledger], now_ns) for order in orders]


def _price(view: LedgerView, order: Order, tariff: Tariff | None, now_ns: int) -> Price:
    terms = order.terms
    if not terms.is_priced:
        return Price()
    kind = terms.priced_as or terms.kind
    if tariff is None or kind not in tariff.tables:
        return Price(refusal=PaymentStatus.TARIFF_MISSING)
    bearer = view.parties.bearer(order.payee_account) if kind in BEARER_IS_CHOSEN else ""
    fee, stop_s = tariff.fee(kind, order.amount_minor, bearer), tariff.tables[kind].stop_s
    if order.posting.first_id:  # it answers a request or an order, and is no number that was mistyped
        stop_s = 0
    if fee is None:
        return Price(_NO_FEE, tariff.version, stop_s, PaymentStatus.AMOUNT_OUTSIDE_TARIFF)
    if fee.commission_minor and terms.agent is Agent.PAYER:
        fee = paid_as_one(view, order, fee, tariff, now_ns)
    return Price(fee, tariff.version, stop_s, _refusal(view, order, fee))


def _refusal(view: LedgerView, order: Order, fee: Fee) -> PaymentStatus:
    promise = order.promise
    if fee.commission_minor and not view.parties.can_pay_agents(order.ledger):
        return PaymentStatus.OPERATOR_ACCOUNT_MISSING
    if promise.quote is not None and promise.quote.fee_minor not in (NOT_PRICED, fee.fee_minor):
        return PaymentStatus.QUOTE_HAS_EXPIRED
    if promise.fee_max_minor is not None and fee.fee_minor > promise.fee_max_minor:
        return PaymentStatus.PRICE_HAS_CHANGED
    return OK
