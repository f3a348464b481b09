"""This module logs each recent message's ID, outcome and time for customer care, without its phone number or content.

The log is served at /texts on the metrics port. It is separate from the outbox's state, so sending continues if it
fails.
"""

from __future__ import annotations

import json
import logging
import sqlite3
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from urllib.parse import parse_qs

from ussd_edge.sms.limits import TEXT_LOG_KEPT_S, TEXT_LOG_PLACES_MAX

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
    """The log of SMS outcomes. It is thread-safe."""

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
