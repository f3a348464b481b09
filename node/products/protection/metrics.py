"""Exports where cooling-off depends on recorded SIM swaps, so that an alert can fire if none arrive."""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client.core import GaugeMetricFamily, Metric

from kibubu_client.currencies import BY_NUMBER
from node.service.payments.view import LedgerView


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
