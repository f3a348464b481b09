"""Defines the publisher's Prometheus metrics."""

from __future__ import annotations

import time

from prometheus_client import CollectorRegistry, Counter, Gauge


class PublisherMetrics:
    def __init__(self, registry: CollectorRegistry) -> None:
        self.messages = Counter("kibubu_publisher_messages", "Messages that the broker has stored", registry=registry)
        self.broker_errors = Counter(
            "kibubu_publisher_broker_errors", "Errors and timeouts of the broker that are retried", registry=registry
        )
        self.complete_until_s = time.time()  # the broker has every event up to this time
        Gauge(
            "kibubu_publisher_lag_seconds",
            "How far the broker is behind the ledger; it also rises while the broker or the cluster is down",
            registry=registry,
        ).set_function(lambda: max(time.time() - self.complete_until_s, 0))
