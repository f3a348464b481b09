"""Airtime. Where a provider is configured, the money is reserved until it answers (runners/airtime.py)."""

from __future__ import annotations

from msgspec.structs import replace

from node.ledger.statuses import PaymentStatus
from node.payments.kinds import AIRTIME_BY_PROVIDER
from node.service.payments import plain_orders
from node.service.payments.order import Order, Request
from node.service.payments.plain_orders import RESERVED_AIRTIME
from node.service.payments.view import LedgerView


def buy(view: LedgerView, request: Request) -> Order | PaymentStatus:
    order = plain_orders.pay(view, request)
    if isinstance(order, PaymentStatus) or not view.airtime_waits:
        return order
    return replace(order, terms=AIRTIME_BY_PROVIDER, posting=RESERVED_AIRTIME)
