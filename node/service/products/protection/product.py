"""Declares customer protection. Its payment rule is part of the payment core, in payments/protection.py."""

from __future__ import annotations

from node.service.payments.holdings import Holdings
from node.service.product import Product, Setting
from node.service.products.protection.metrics import SwapAllowances
from node.service.settings.protection import DOCUMENT, TERMS, describe_change

PRODUCT = Product(
    holdings=Holdings(none_because="it keeps no money"),
    settings=[Setting(DOCUMENT.name, TERMS.check_document, describe_change)],
    collectors=lambda parts: [SwapAllowances(parts.view)],
    is_offered=lambda view, currency: view.cached(TERMS).in_force(currency, view.time_ns()) is not None,
)
