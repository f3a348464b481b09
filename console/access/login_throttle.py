"""This module limits the rate of wrong passwords and codes, so that they cannot be guessed."""

from __future__ import annotations

from collections.abc import Callable

import sqlalchemy as sa

from console.database.columns import upsert
from console.database.tables.access import login_attempts
from console.limits import WRONG_TRIES_MAX, WRONG_TRIES_S
from console.records import Records


class LoginThrottle:
    """Counts the login attempts at all consoles.

    An attempt is counted before it is checked, so concurrent attempts cannot exceed the limit. Only known users are
    counted, which bounds the table's size.
    """

    def __init__(self, records: Records, time_ns: Callable[[], int]) -> None:
        self._records, self._time_ns = records, time_ns

    def take(self, name: str, what: str) -> bool:
        """Count an attempt, or return False if there were too many recently."""
        with self._records.transaction(f"login attempts {name}") as db:
            now_ns, earlier = self._time_ns(), db.scalar(sa.select(login_attempts.c.times_ns).where(_of(name, what)))
            lately = [one for one in earlier or () if now_ns - one < WRONG_TRIES_S * 10**9]
            if len(lately) >= WRONG_TRIES_MAX:
                return False
            upsert(db, login_attempts, {"name": name, "what": what, "times_ns": [*lately, now_ns]})
            return True

    def was_right(self, name: str, what: str) -> None:
        with self._records.transaction(f"login attempts {name}") as db:
            db.execute(login_attempts.delete().where(_of(name, what)))


def _of(name: str, what: str) -> sa.ColumnElement[bool]:
    return (login_attempts.c.name == name) & (login_attempts.c.what == what)
