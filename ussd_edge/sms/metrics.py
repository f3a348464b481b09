"""This module records the outcomes of messages: as Prometheus metrics, and in a log for customer care.

The log has each recent message's ID, outcome and time, without its phone number or content.
"""

from __future__ import annotations

import json
import logging
import sqlite3
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import repeat
from pathlib import Path
from urllib.parse import parse_qs

from prometheus_client import CollectorRegistry, Counter, Gauge

from ussd_edge.sms.limits import TEXT_LOG_KEPT_S, TEXT_LOG_PLACES_MAX, WAITING_MAX
from ussd_edge.sms.sending import Outcome

_SCHEMA = """
PRAGMA journal_mode = WAL;
PRAGMA synchronous = OFF;
CREATE TABLE IF NOT EXISTS texts (
    position INTEGER, offset INTEGER, party TEXT, outcome TEXT NOT NULL, time_ns INTEGER NOT NULL,
    PRIMARY KEY (position, offset, party)
) WITHOUT ROWID;
"""
_FORGET = "DELETE FROM texts WHERE position < (SELECT position FROM texts WHERE time_ns >= ? ORDER BY position LIMIT 1)"
_log = logging.getLogger("kibubu.sms")


class SmsOutcomeLog:
    """Logs each recent message's ID, outcome and time for customer care. It is thread-safe.

    The log is served at /texts on the metrics port. It is separate from the outbox's state, so sending continues if it
    fails.
    """

    def __init__(self, time_ns: Callable[[], int] = time.time_ns) -> None:
        self._time_ns, self._lock = time_ns, threading.RLock()
        self._db: sqlite3.Connection | None = None

    def open(self, path: Path) -> None:
        try:
            self._db = sqlite3.connect(path, check_same_thread=False)
            self._db.executescript(_SCHEMA)
        except sqlite3.Error as error:
            self._give_up(error)

    def close(self) -> None:
        with self._lock:  # Closing a connection during another thread's statement would crash the interpreter.
            if self._db is not None:
                self._db.close()
                self._db = None

    def note(self, outcomes: Iterable[tuple[str, str]]) -> None:
        """Store outcomes by SMS ID. A later attempt replaces an earlier one."""
        now_ns = self._time_ns()
        with self._lock:
            if self._db is None:
                return
            rows = [(*text_id.split("."), outcome, now_ns) for text_id, outcome in outcomes]
            try:
                with self._db:
                    self._db.executemany("INSERT OR REPLACE INTO texts VALUES (?, ?, ?, ?, ?)", rows)
                    self._db.execute(_FORGET, (now_ns - TEXT_LOG_KEPT_S * 1_000_000_000,))
            except sqlite3.Error as error:
                self._give_up(error)

    def page(self, query: str) -> bytes:
        """Answer `event=POSITION.OFFSET&event=...` with a JSON list of [id, outcome, time_ns]. Raises ValueError."""
        events = parse_qs(query, max_num_fields=TEXT_LOG_PLACES_MAX).get("event", [])
        places = [(int(position[:15]), int(offset[:7])) for position, offset in (one.split(".") for one in events)]
        asked = "SELECT position || '.' || offset || '.' || party, outcome, time_ns FROM texts"
        with self._lock:
            if self._db is None:
                raise ValueError("this outbox keeps no SMS log")
            rows = [
                row for one in places for row in self._db.execute(f"{asked} WHERE position = ? AND offset = ?", one)
            ]
        return json.dumps(rows).encode()

    def _give_up(self, error: sqlite3.Error) -> None:
        _log.error("the SMS log failed and is disabled; delete its file and restart: %s", error)
        self.close()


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
