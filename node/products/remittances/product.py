"""Declares the remittances product, with a metric of each exchange rate's age that shows when updates stop."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from prometheus_client.core import GaugeMetricFamily, Metric

from node.products.remittances import orders, terms
from node.service.payments.holdings import Holdings
from node.service.product import PaymentType, Product, Setting
from node.storage.books.ledger_store import LedgerStore


class RateAges:
    """A Prometheus collector that reads the exchange rates at each scrape."""

    def __init__(self, store: LedgerStore, time_ns: Callable[[], int]) -> None:
        self._store, self._time_ns = store, time_ns

    def collect(self) -> Iterable[Metric]:
        age = GaugeMetricFamily("kibubu_rate_age_seconds", "Age of the newest exchange rate", labels=["pair"])
        most = GaugeMetricFamily(
            "kibubu_rate_age_max_seconds", "Age at which the exchange rate expires, if it has a limit", labels=["pair"]
        )
        key = ""
        while page := self._store.documents(terms.RATES, key):
            for one in page:
                age.add_metric([one.key], max(self._time_ns() - one.timestamp_ns, 0) / 1e9)
                if age_s_max := terms.rate_in(one.body).age_s_max:
                    most.add_metric([one.key], age_s_max)
            key = page[-1].key
        yield from (age, most)


PRODUCT = Product(
    holdings=Holdings(none_because="a remittance is final at once"),
    payment_types=[PaymentType(terms.REMITTANCE, ("Sent abroad", "Received from abroad"), orders.send)],
    settings=[Setting(terms.RATES, terms.check_document, terms.describe_change)],
    collectors=lambda parts: [RateAges(parts.view.store, parts.view.time_ns)],
)
