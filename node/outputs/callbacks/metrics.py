"""Defines the leader's callback metrics. Their labels name no business and no URL."""

from __future__ import annotations

from collections.abc import Mapping

from kibubu.business.v1.callbacks_pb2 import DELIVERY_STATE_PENDING, DeliveryState
from prometheus_client import CollectorRegistry, Counter, Gauge


class CallbackMetrics:
    def __init__(self, registry: CollectorRegistry) -> None:
        ended = Counter(
            "kibubu_callbacks_ended",
            "Callback deliveries that have ended, by final state",
            ["state"],
            registry=registry,
        )
        self._ended = {
            state: ended.labels(name.removeprefix("DELIVERY_STATE_").lower())
            for name, state in DeliveryState.items()
            if state > DELIVERY_STATE_PENDING
        }
        self.pending = Gauge(
            "kibubu_callback_queue_length", "Callback deliveries that are still pending", registry=registry
        )
        self.claims = Counter(
            "kibubu_callback_claims", "Requests by API edges for callbacks to send", registry=registry
        )
        self.validations = Counter(
            "kibubu_validations",
            "Payments that needed validation by their payee, by outcome",
            ["outcome"],
            registry=registry,
        )
        for outcome in ("accepted", "refused", "no_verdict", "no_edge"):
            self.validations.labels(outcome)

    def count_ended(self, counts: Mapping[DeliveryState.ValueType, int]) -> None:
        for state, count in counts.items():
            self._ended[state].inc(count)
