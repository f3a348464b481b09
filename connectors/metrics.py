"""Defines the connector's Prometheus metrics."""

from __future__ import annotations

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram


class Metrics:
    def __init__(self, registry: CollectorRegistry) -> None:
        self.results = Counter(
            "kibubu_connector_results", "Sends, status queries and look-ups, by outcome",
            ["partner", "action", "outcome"], registry=registry,
        )  # fmt: skip
        self.seconds = Histogram(
            "kibubu_connector_call_seconds", "Duration of a send, query or look-up", ["partner", "action"],
            buckets=(0.1, 0.25, 0.5, 1, 2.5, 5, 10, 20, 45), registry=registry,
        )  # fmt: skip
        self.breaker_open = Gauge(
            "kibubu_connector_breaker_open", "1 while a partner's circuit breaker is open", ["partner"],
            registry=registry,
        )  # fmt: skip
        self.discrepancies = Counter(
            "kibubu_connector_discrepancies", "Messages in which a partner's books differ from the ledger", ["partner"],
            registry=registry,
        )  # fmt: skip
        self.balance = Gauge(
            "kibubu_connector_balance_minor", "The balance that a provider last reported", ["partner", "currency"],
            registry=registry,
        )  # fmt: skip
        self.balance_unknown = Gauge(
            "kibubu_connector_balance_unknown", "1 if the last request for a provider's balance failed", ["partner"],
            registry=registry,
        )  # fmt: skip
        self.callbacks = Counter(
            "kibubu_connector_callbacks", "Partners' requests, by outcome", ["partner", "outcome"], registry=registry
        )
