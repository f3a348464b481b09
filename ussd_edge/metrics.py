"""This module counts the edge's steps for Prometheus. Only the event loop updates the counts, so they need no locks."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import accumulate

from prometheus_client.core import CounterMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.utils import floatToGoString

_BUCKETS_S = (0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, float("inf"))


class StepMetrics:
    """A Prometheus collector of step counts and durations."""

    def __init__(self, gateways: Iterable[str]) -> None:
        self.steps: Counter[tuple[str, str]] = Counter()  # by gateway and outcome
        self.endings: Counter[tuple[str, str]] = Counter()  # by gateway and ending
        self._buckets = {name: [0] * len(_BUCKETS_S) for name in gateways}
        self._sums_s = dict.fromkeys(self._buckets, 0.0)

    def answered(self, gateway: str, outcome: str, seconds: float) -> None:
        self.steps[gateway, outcome] += 1
        self._buckets[gateway][bisect_left(_BUCKETS_S, seconds)] += 1
        self._sums_s[gateway] += seconds

    def collect(self) -> Iterator[Metric]:
        for name, about, label, counts in (
            ("kibubu_ussd_steps", "USSD requests answered", "outcome", self.steps),
            ("kibubu_ussd_sessions_ended", "Sessions that a gateway reported as ended", "ending", self.endings),
        ):
            counter = CounterMetricFamily(name, about, labels=["gateway", label])
            for labels, count in dict(counts).items():  # a copy, because this runs on the scraper's thread
                counter.add_metric(labels, count)
            yield counter
        seconds = HistogramMetricFamily("kibubu_ussd_step_seconds", "Time to answer a USSD request", labels=["gateway"])
        for gateway, buckets in self._buckets.items():
            bounds = zip(map(floatToGoString, _BUCKETS_S), accumulate(buckets[:]), strict=True)
            seconds.add_metric([gateway], list(bounds), self._sums_s[gateway])
        yield seconds
