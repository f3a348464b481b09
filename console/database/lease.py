"""This module lets one process at a time do a piece of work that several consoles could do.

Every write transaction begins by renewing the lease, and fails if another process has taken it. A process that wakes
from a stall therefore cannot write.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterator
from contextlib import contextmanager

import sqlalchemy as sa

from console.database.engine import Database, is_postgres, now_ms


class LeaseLostError(Exception):
    """Another process holds the lease. Nothing was written."""


class Lease:
    """A lease in the columns `follower` and `renewed_ms` of a table that has one row."""

    def __init__(self, database: Database, table: sa.Table, lock: str) -> None:
        self._database, self._table, self._lock = database, table, lock
        self.holder = secrets.token_hex(16)
        self._is_own = table.c.follower.in_(["", self.holder])

    def take(self, silence_s: float | None) -> bool:
        """Take the lease unless its holder has renewed it within `silence_s`. With None, always take it."""
        table = self._table
        is_free: sa.ColumnElement[bool] = sa.true()
        if silence_s is not None:
            with self._database.transaction() as db:
                is_free = self._is_own | (table.c.renewed_ms < now_ms(db) - int(silence_s * 1_000))
                if not db.scalar(sa.select(is_free)):
                    return False
                if is_postgres(db):
                    self._database.disconnect_holder(self._lock)  # it may have stalled in the middle of a transaction
        with self._database.transaction(self._lock) as db:
            taken = table.update().where(is_free).values(follower=self.holder, renewed_ms=now_ms(db))
            return db.execute(taken).rowcount == 1

    def release(self) -> None:
        with self._database.transaction() as db:
            db.execute(self._table.update().where(self._table.c.follower == self.holder).values(follower=""))

    @contextmanager
    def writing(self) -> Iterator[sa.Connection]:
        """Open a write transaction, and renew the lease or take a released one. Raises LeaseLostError."""
        with self._database.transaction(self._lock) as db:
            renewed = self._table.update().where(self._is_own).values(follower=self.holder, renewed_ms=now_ms(db))
            if not db.execute(renewed).rowcount:
                raise LeaseLostError
            yield db
