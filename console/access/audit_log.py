"""This module keeps the audit log of what each user viewed and did. An entry is on disk before its page is sent."""

from __future__ import annotations

import logging
import sqlite3
from collections.abc import Callable

from console.limits import LONG_LIST_MAX
from console.records import Records

_log = logging.getLogger("kibubu.console")


class AuditLog:
    def __init__(self, records: Records, time_ns: Callable[[], int]) -> None:
        self._records, self._time_ns = records, time_ns

    def add(self, person: str, role: str, action: str, subject: str = "", detail: str = "") -> None:
        """Add an entry.

        `action` is a key of labels.ACTIONS, and `subject` is the path of its page. The process log omits `detail`,
        which may be a customer's name or number.
        """
        row = (self._time_ns(), person, role, action, subject, detail)
        with self._records.open() as db:
            db.execute("INSERT INTO trail VALUES (NULL, ?, ?, ?, ?, ?, ?)", row)
        _log.info("%s/%s %s %s", role, person, action, subject)

    def newest(
        self, *, subject: str = "", person: str = "", before: int = 0, count: int = LONG_LIST_MAX, action: str = ""
    ) -> list[sqlite3.Row]:
        wanted = {"subject = ?": subject, "person = ?": person, "number < ?": before, "action = ?": action}
        given = {condition: value for condition, value in wanted.items() if value}
        asked = f"SELECT * FROM trail WHERE {' AND '.join(given) or '1'} ORDER BY number DESC LIMIT ?"
        with self._records.open() as db:
            return db.execute(asked, (*given.values(), count)).fetchall()
