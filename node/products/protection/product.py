"""Declares customer protection. Its payment rule is part of the payment core, in payments/protection.py."""

from __future__ import annotations

from kibubu.customers.v1.personal_data_pb2 import PersonalAccount

from node.products.protection.metrics import SwapAllowances
from node.service.payments import own_limits
from node.service.payments.holdings import Holdings
from node.service.payments.view import LedgerView
from node.service.product import Product, Setting
from node.service.settings.protection import DOCUMENT, TERMS, describe_change


def _export(view: LedgerView, account: PersonalAccount) -> None:
    if (own := own_limits.described(view.store, account.account_number, view.time_ns())).limit_minor:
        account.own_limit.CopyFrom(own)


PRODUCT = Product(
    holdings=Holdings(export=_export, none_because="it keeps no money"),
    settings=[Setting(DOCUMENT.name, TERMS.check_document, describe_change)],
    collectors=lambda parts: [SwapAllowances(parts.view)],
    is_offered=lambda view, currency: view.cached(TERMS).in_force(currency, view.time_ns()) is not None,
)
