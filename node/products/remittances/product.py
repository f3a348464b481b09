"""Declares the remittances product."""

from __future__ import annotations

from node.products.remittances import orders, rate_settings
from node.products.remittances.rate_ages import RateAges
from node.service.payments.holdings import Holdings
from node.service.product import PaymentType, Product, Setting

PRODUCT = Product(
    holdings=Holdings(none_because="a remittance is final at once"),
    payment_types=[PaymentType(orders.REMITTANCE, ("Sent abroad", "Received from abroad"), orders.send)],
    settings=[Setting(orders.RATES, rate_settings.check_document, rate_settings.describe_change)],
    collectors=lambda parts: [RateAges(parts.view.store, parts.view.time_ns)],
)
