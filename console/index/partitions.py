"""This module partitions the index's payments by month (in UTC) on PostgreSQL, and removes expired months."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime

import sqlalchemy as sa

from console.database.engine import is_postgres
from console.index.tables import payments

DELETED_ROWS_MAX = 20_000  # in one transaction on SQLite, which has no partitions
_EXISTING = sa.text("SELECT inhrelid::regclass::text FROM pg_inherits WHERE inhparent = 'payments'::regclass")


def month_of(time_ns: int) -> int:
    """Return a time's month, counted from the year 0."""
    moment = datetime.fromtimestamp(time_ns // 10**9, UTC)
    return moment.year * 12 + moment.month - 1


def start_ns(month: int) -> int:
    return int(datetime(month // 12, month % 12 + 1, 1, tzinfo=UTC).timestamp()) * 10**9


def name_of(month: int) -> str:
    return f"payments_{month // 12:04}_{month % 12 + 1:02}"


def ensure(db: sa.Connection, months: Iterable[int]) -> None:
    """Create the missing partitions. Unlike CREATE TABLE ... PARTITION OF, attaching a table blocks no reader."""
    if not is_postgres(db):
        return
    existing = set(db.scalars(_EXISTING))
    for month in months:
        if name_of(month) not in existing:
            create(db, month)
            attach(db, month)


def create(db: sa.Connection, month: int) -> None:
    db.exec_driver_sql(f"CREATE TABLE {name_of(month)} (LIKE payments)")


def attach(db: sa.Connection, month: int) -> None:
    bounds = f"FROM ({start_ns(month)}) TO ({start_ns(month + 1)})"
    db.exec_driver_sql(f"ALTER TABLE payments ATTACH PARTITION {name_of(month)} FOR VALUES {bounds}")


def remove_before(db: sa.Connection, month: int) -> bool:
    """Remove payments that are older than this month, and return whether none is left."""
    if not is_postgres(db):
        oldest = sa.select(payments.c.place).where(payments.c.time_ns < start_ns(month)).limit(DELETED_ROWS_MAX)
        return db.execute(payments.delete().where(payments.c.place.in_(oldest))).rowcount < DELETED_ROWS_MAX
    db.exec_driver_sql("SET LOCAL lock_timeout = '500ms'")  # searches queue behind this lock
    for name in db.scalars(_EXISTING).all():
        if name < name_of(month):
            db.exec_driver_sql(f"DROP TABLE {name}")
    return True
