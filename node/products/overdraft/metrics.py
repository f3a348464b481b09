"""Exports the lender's funds, so that an alert can fire before draws are refused."""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client.core import GaugeMetricFamily, Metric

from node.ledger.columns import Column
from node.payments.limits import available_minor
from node.products.overdraft.drawing import SHUT
from node.products.overdraft.terms import TERMS, lender_of
from node.service.payments.view import LedgerView


class LenderFunds:
    def __init__(self, view: LedgerView) -> None:
        self._store, self._time_ns, self._timeline = view.store, view.time_ns, TERMS(view.store)

    def collect(self) -> Iterator[Metric]:
        funds = GaugeMetricFamily(
            "kibubu_overdraft_funds_minor", "What the lender can still lend; 0 while it is frozen", labels=["currency"]
        )
        limit = GaugeMetricFamily(
            "kibubu_overdraft_limit_max_minor", "The highest overdraft limit that the terms allow", labels=["currency"]
        )
        for currency in sorted(self._timeline.currencies):
            if (terms := self._timeline.in_force(currency, self._time_ns())) is not None:
                row = self._store.applied_table([lender := lender_of(self._store, terms)])[0].tolist()
                funds.add_metric([currency], 0 if not lender or row[Column.FLAGS] & SHUT else available_minor(row))
                limit.add_metric([currency], terms.limit_max_minor)
        yield from (funds, limit)
