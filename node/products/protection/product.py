"""Declares customer protection. Its payment rule is part of the payment core, in payments/protection.py.

A metric shows where cooling-off depends on recorded SIM swaps, so that an alert can fire if none arrive.
"""

from __future__ import annotations

from collections.abc import Iterator

from kibubu.customers.v1.personal_data_pb2 import PersonalAccount
from prometheus_client.core import GaugeMetricFamily, Metric

from kibubu_client.currencies import BY_NUMBER
from node.service.payments import own_limits
from node.service.payments.holdings import Holdings
from node.service.payments.view import LedgerView
from node.service.product import Product, Setting
from node.service.settings.protection import DOCUMENT, TERMS, describe_change


class SwapAllowances:
    def __init__(self, view: LedgerView) -> None:
        self._view = view

    def collect(self) -> Iterator[Metric]:
        allowance = GaugeMetricFamily(
            "kibubu_protection_swap_allowance_minor",
            "The first day's allowance after a SIM swap; 0 if that cooling-off is turned off",
            labels=["currency"],
        )
        for ledger, settings in self._view.protection.by_ledger(self._view.time_ns()).items():
            allowance.add_metric([BY_NUMBER[ledger].letters], settings.cooling_days and settings.swap_allowance_minor)
        yield allowance


def _export(view: LedgerView, account: PersonalAccount) -> None:
    if (own := own_limits.described(view.store, account.account_number, view.time_ns())).limit_minor:
        account.own_limit.CopyFrom(own)


PRODUCT = Product(
    holdings=Holdings(export=_export, none_because="it keeps no money"),
    settings=[Setting(DOCUMENT.name, TERMS.check_document, describe_change)],
    collectors=lambda parts: [SwapAllowances(parts.view)],
    is_offered=lambda view, currency: view.cached(TERMS).in_force(currency, view.time_ns()) is not None,
)
