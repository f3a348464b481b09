"""This module defines the SMS outbox's Prometheus metrics."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from itertools import repeat

from prometheus_client import CollectorRegistry, Counter, Gauge

from ussd_edge.sms.attempts import Outcome
from ussd_edge.sms.limits import WAITING_MAX
from ussd_edge.sms.outcome_log import SmsOutcomeLog


@dataclass(frozen=True, slots=True)
class ShardGauges:
    """Functions that return one shard's gauges. They are called from the scraper's thread."""

    waiting: Callable[[], int]
    oldest_s: Callable[[], float]
    lag: Callable[[], int]
    is_sending: Callable[[], bool]


class Metrics:
    """The outbox's metrics.

    A gauge that events set would go stale when events stop, so each gauge is a timestamp or is computed at scrape time.
    """

    def __init__(self, registry: CollectorRegistry, text_log: SmsOutcomeLog | None = None, shards: int = 1) -> None:
        self._text_log = text_log or SmsOutcomeLog()
        self._texts = Counter("kibubu_sms_texts", "Attempts to send an SMS, by outcome", ["outcome"], registry=registry)
        self._reports = Counter(
            "kibubu_sms_delivery_reports", "SMS parts, by the state in their delivery report", ["state"],
            registry=registry,
        )  # fmt: skip
        self._shards: dict[int, ShardGauges] = {}  # the shards that this outbox holds, by index
        self._last_contact = Gauge(
            "kibubu_sms_feed_heard_timestamp_seconds", "Time of the last change feed update, or of start-up",
            registry=registry,
        )  # fmt: skip

        def gauge(name: str, meaning: str, of_shards: Callable[[Collection[ShardGauges]], float]) -> None:
            Gauge(name, meaning, registry=registry).set_function(lambda: of_shards(self._shards.values()))

        gauge(
            "kibubu_sms_queue_length", "SMS messages waiting to be sent", lambda own: sum(one.waiting() for one in own)
        )
        gauge(
            "kibubu_sms_oldest_seconds", "Age of the oldest waiting SMS",
            lambda own: max((one.oldest_s() for one in own), default=0),
        )  # fmt: skip
        gauge(
            "kibubu_sms_feed_lag_entries", "Log entries that the outbox has not read yet",
            lambda own: max((one.lag() for one in own), default=0),
        )  # fmt: skip
        gauge(
            "kibubu_sms_queue_limit_entries", "Queue length at which the outbox stops reading the change feed",
            lambda own: WAITING_MAX * max(len(own), 1),
        )  # fmt: skip
        gauge(
            "kibubu_sms_sending_info", "Share of the shards that this outbox sends: 1 is all, 0 is standby",
            lambda own: sum(one.is_sending() for one in own) / shards,
        )  # fmt: skip
        for outcome in Outcome:  # Prometheus sees no increase in a counter's first value
            self._texts.labels(outcome.label)
        self.note_contact()

    def note_contact(self) -> None:
        self._last_contact.set(time.time())

    def note(self, ended: Mapping[Outcome, Sequence[str]]) -> None:
        """Count and log attempts. `ended` holds the SMS IDs by outcome."""
        for outcome, ids in ended.items():
            self._texts.labels(outcome.label).inc(len(ids))
            self._text_log.note(zip(ids, repeat(outcome.label)))

    def count_report(self, state: str) -> None:
        self._reports.labels(state).inc()

    def follow(self, shard: int, followed: ShardGauges) -> None:
        self._shards = self._shards | {shard: followed}  # never changed in place, for scrapes run in other threads

    def stand_by(self, shard: int) -> None:
        """Stop reporting a shard, whose queue another outbox now reports."""
        self._shards = {index: one for index, one in self._shards.items() if index != shard}
