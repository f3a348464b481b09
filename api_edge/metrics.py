"""Defines the API edge's Prometheus metrics. Labels never come from a request, so they cannot contain personal data."""

from __future__ import annotations

from prometheus_client import CollectorRegistry, Counter, Histogram

_SECONDS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0)
_IN_ALERTS = ("unavailable", "unknown_outcome", "fault", "unauthenticated")


class EdgeMetrics:
    def __init__(self, registry: CollectorRegistry) -> None:
        self._requests = Counter(
            "kibubu_api_requests", "API requests, by outcome: ok or the reason for the refusal",
            ["dialect", "operation", "outcome"], registry=registry,
        )  # fmt: skip
        self._seconds = Histogram(
            "kibubu_api_request_seconds", "Time to answer an API request", ["dialect", "operation"], buckets=_SECONDS,
            registry=registry,
        )  # fmt: skip
        self._series: dict[tuple[str, str, str], tuple[Counter, Histogram]] = {}  # `labels()` costs more than counting

    def count(self, dialect: str, operation: str, outcome: str, seconds: float) -> None:
        labels = (dialect, operation, outcome)
        series = self._series.get(labels)
        if series is None:
            series = self._series[labels] = self._requests.labels(*labels), self._seconds.labels(dialect, operation)
            for one in _IN_ALERTS:  # start at 0, or Prometheus would miss the first increase
                self._requests.labels(dialect, operation, one)
        series[0].inc()
        series[1].observe(seconds)
