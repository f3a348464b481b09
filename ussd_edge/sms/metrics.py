"""What the outbox tells on its metrics' port."""

from __future__ import annotations

import time
from collections.abc import Callable

from prometheus_client import CollectorRegistry, Counter, Gauge

from ussd_edge.sms.attempts import Outcome
from ussd_edge.sms.limits import WAITING_MAX
from ussd_edge.sms.text_log import TextLog


class Metrics:
    """A gauge that events set goes stale when events stop, so each has the event's time beside it or is computed at the
    scrape."""

    def __init__(self, registry: CollectorRegistry, text_log: TextLog | None = None) -> None:
        self.text_log = text_log or TextLog()
        self.texts = Counter("kibubu_sms_texts", "Texts by what became of an attempt", ["outcome"], registry=registry)
        self._reports = Counter(
            "kibubu_sms_delivery_reports", "Parts of texts by what the message centre reports", ["state"],
            registry=registry,
        )  # fmt: skip
        self._waiting = Gauge("kibubu_sms_queue_length", "Texts that wait to be sent", registry=registry)
        self._oldest_s = Gauge("kibubu_sms_oldest_seconds", "How long the oldest of them has waited", registry=registry)
        self.lag = Gauge("kibubu_sms_feed_lag_entries", "Log entries that the feed was not read yet", registry=registry)
        self._last_contact = Gauge(
            "kibubu_sms_feed_heard_timestamp_seconds", "When a node last said how far it is, or we began",
            registry=registry,
        )  # fmt: skip
        Gauge(
            "kibubu_sms_queue_limit_entries", "With so many texts waiting the feed is not read further",
            registry=registry,
        ).set(WAITING_MAX)  # fmt: skip
        self._sending = Gauge("kibubu_sms_sending_info", "1 = it sends, 0 = it stands by", registry=registry)
        for outcome in Outcome:  # Prometheus sees no increase in a counter's first value
            self.texts.labels(outcome.label)
        self.note_contact()

    def note_contact(self) -> None:
        self._last_contact.set(time.time())

    def count_report(self, state: str) -> None:
        self._reports.labels(state).inc()

    def follow(self, waiting: Callable[[], int], oldest_s: Callable[[], float], is_sending: Callable[[], bool]) -> None:
        """All are called in another thread."""
        self._waiting.set_function(waiting)
        self._oldest_s.set_function(oldest_s)
        self._sending.set_function(is_sending)

    def stand_by(self) -> None:
        """What waits is another outbox's to report."""
        self.follow(lambda: 0, lambda: 0.0, lambda: False)
        self.lag.set(0)
