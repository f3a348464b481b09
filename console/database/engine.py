"""This module connects to SQLite or PostgreSQL, and provides transactions and leases that work alike on both.

Every failure of a database is a SQLAlchemyError. Its message never contains the values of a statement.
"""

from __future__ import annotations

import hashlib
import secrets
import sqlite3
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import sqlalchemy as sa
from sqlalchemy.exc import SQLAlchemyError

from console.errors import not_found
from kibubu_shared.process.tasks import in_thread

CONNECTIONS_KEPT, CONNECTIONS_MAX = 4, 20  # for each Database
WAIT_S = 30  # for a connection or a lock
STALLED_S = 60  # PostgreSQL ends a transaction that is idle for this long, which releases a stalled console's locks
_CONNECT_S = 5
_CHECKPOINT_WAIT_MS = 1_000  # writers wait while a checkpoint waits for readers
type AnyRow = sa.Row[*tuple[Any, ...]]


class UnusableDatabaseError(SQLAlchemyError):
    """The database can be reached, but this release must not use it. Nothing was changed."""


@dataclass(frozen=True, slots=True)
class Postgres:
    """A PostgreSQL database. `url` is a connection URI of libpq."""

    url: str
    password: str = field(default="", repr=False)


def is_postgres(db: sa.Connection) -> bool:
    return db.dialect.name == "postgresql"


def now_ms(db: sa.Connection) -> sa.ColumnElement[int]:
    """Return an expression for the database's time, on which all consoles agree whatever their own clocks say."""
    seconds = "extract(epoch FROM clock_timestamp())" if is_postgres(db) else "(julianday('now') - 2440587.5) * 86400"
    return sa.cast(sa.literal_column(f"{seconds} * 1000"), sa.BigInteger)


def take_lock(db: sa.Connection, lock: str) -> None:
    """Hold a named lock until this write transaction ends. See Database.transaction."""
    if lock and is_postgres(db):
        db.exec_driver_sql(f"SELECT pg_advisory_xact_lock({_key_of(lock)})")


async def in_transaction[T](
    unopened: AbstractContextManager[sa.Connection], work: Callable[..., T], *arguments: object
) -> T:
    """Open a transaction or a snapshot in a thread, and call `work` there with its connection and the arguments."""

    def run() -> T:
        with unopened as db:
            return work(db, *arguments)

    return await in_thread(run)


class _Current(threading.local):
    db: sa.Connection | None = None
    is_writing = False


class Database:
    """A SQLite file, a PostgreSQL database, or, for None, a SQLite database in memory.

    `pragmas` are run on each new SQLite connection. `schema` holds the tables on PostgreSQL.
    """

    def __init__(self, place: Path | Postgres | None, *, pragmas: Sequence[str] = (), schema: str = "") -> None:
        self.place, self.is_postgres = place, isinstance(place, Postgres)
        self._current, self._is_closed = _Current(), False
        # SQLite polls for its write lock, so the threads of one process queue here instead.
        self._writer: AbstractContextManager[object] = nullcontext() if self.is_postgres else threading.Lock()
        pool: dict[str, Any] = {
            "poolclass": sa.QueuePool,
            "pool_size": CONNECTIONS_KEPT,
            "max_overflow": CONNECTIONS_MAX - CONNECTIONS_KEPT,
            "pool_timeout": WAIT_S,
            "pool_use_lifo": True,  # the connection that was used last has the warmest cache
        }
        if isinstance(place, Postgres):
            url, connect = "postgresql+psycopg://", partial(_connect_postgres, place, schema)
            pool["pool_pre_ping"] = True  # replaces the connections that a restart or a failover has closed
        else:
            url, connect = "sqlite://", partial(_connect_sqlite, place, pragmas)
            if place is None:
                pool = {"poolclass": sa.StaticPool}
        self.engine = self._write_engine = engine = sa.create_engine(url, creator=connect, hide_parameters=True, **pool)
        # Writes to a file keep to one connection. Each connection has a page cache, which another's write makes stale.
        if isinstance(place, Path):
            self._write_engine = sa.Engine(engine.pool.recreate(), engine.dialect, engine.url, hide_parameters=True)

    @property
    def is_in_transaction(self) -> bool:
        """Whether this thread has an open transaction or snapshot."""
        return self._current.db is not None

    @contextmanager
    def transaction(self, lock: str = "") -> Iterator[sa.Connection]:
        """Open a write transaction, which commits unless the block raises. A nested call joins the outer transaction.

        Transactions that name the same `lock` run one after another, in all consoles, and each sees what the previous
        one wrote. Name a lock whenever a write depends on a read. SQLite runs all write transactions in this way.
        """
        if (outer := self._current.db) is not None:
            assert self._current.is_writing, "a write transaction cannot begin inside a snapshot"
            take_lock(outer, lock)
            yield outer
            return
        with self._writer, self._begun(is_writing=True) as db:
            take_lock(db, lock)
            yield db

    @contextmanager
    def reading(self) -> Iterator[sa.Connection]:
        """Open a consistent snapshot, which blocks no writer. Inside a transaction, join that transaction."""
        if self._current.db is not None:
            yield self._current.db
            return
        with self._writer if self.place is None else nullcontext(), self._begun(is_writing=False) as db:
            yield db

    def rows(self, query: sa.Executable, **parameters: object) -> Sequence[AnyRow]:
        """Run one query in a snapshot of its own, or in the thread's open transaction."""
        with self.reading() as db:
            return db.execute(query, parameters).all()

    def first(self, query: sa.Executable) -> AnyRow | None:
        return next(iter(self.rows(query)), None)

    def required(self, query: sa.Executable) -> AnyRow:
        """Return the row that a page is about. Raises RefusedError, with the status 404, if it is missing."""
        if (row := self.first(query)) is None:
            raise not_found()
        return row

    def scalar(self, query: sa.Executable, **parameters: object) -> Any:
        with self.reading() as db:
            return db.scalar(query, parameters)

    @contextmanager
    def _connected(self, *, is_writing: bool) -> Iterator[sa.Connection]:
        """Lend a connection. The thread of a cancelled task can return it after `close`, and must then close it."""
        engine = self._write_engine if is_writing else self.engine
        pool = engine.pool
        try:
            with engine.connect() as db:
                yield db
        finally:
            if self._is_closed or pool is not engine.pool:
                pool.dispose()

    @contextmanager
    def _begun(self, *, is_writing: bool) -> Iterator[sa.Connection]:
        with self._connected(is_writing=is_writing) as db:
            if self.is_postgres and not is_writing:
                db.execution_options(isolation_level="REPEATABLE READ", postgresql_readonly=True)
            with db.begin():
                if not self.is_postgres:
                    db.exec_driver_sql("BEGIN IMMEDIATE" if is_writing else "BEGIN")
                self._current.db, self._current.is_writing = db, is_writing
                try:
                    yield db
                finally:
                    self._current.db = None

    def disconnect_holder(self, lock: str) -> None:
        """End the PostgreSQL session that holds a lock, which rolls its transaction back."""
        with self.transaction() as db:
            db.exec_driver_sql(f"""
                SELECT pg_terminate_backend(pid) FROM pg_locks
                WHERE locktype = 'advisory' AND granted AND classid::bigint << 32 | objid::bigint = {_key_of(lock)}
                AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
            """)

    def scrub(self, tables: Sequence[sa.TableClause]) -> bool:
        """Remove the remains of deleted rows from a SQLite file. Return False if a reader has prevented that.

        Deleted content is overwritten, but a page may keep an old copy of a row that moved to another page. The tables
        are therefore rewritten, and the write-ahead log is emptied. PostgreSQL's autovacuum reclaims its own rows.
        """
        if not isinstance(self.place, Path):
            return True
        with self.transaction() as db:
            for name in (table.name for table in tables):
                db.exec_driver_sql(f"CREATE TEMP TABLE kept AS SELECT * FROM {name}")
                db.exec_driver_sql(f"DELETE FROM {name}")
                db.exec_driver_sql(f"INSERT INTO {name} SELECT * FROM kept")
                db.exec_driver_sql("DROP TABLE kept")
        with self._writer, self._connected(is_writing=True) as db:
            db.exec_driver_sql(f"PRAGMA busy_timeout = {_CHECKPOINT_WAIT_MS}")
            try:
                is_blocked = db.exec_driver_sql("PRAGMA wal_checkpoint(TRUNCATE)").one()[0]
            finally:
                db.exec_driver_sql(f"PRAGMA busy_timeout = {WAIT_S * 1_000}")
        return not is_blocked

    def close(self) -> None:
        # In memory, all threads share one connection. Closing it during a statement would crash the interpreter.
        with self._writer if self.place is None else nullcontext():
            self._is_closed = True
            self.engine.pool.dispose()  # `engine.dispose` would abandon the pool to which lent connections return.
            self._write_engine.pool.dispose()

    def reopen(self) -> None:
        """Keep connections again after `close`. Those lent before are not reused, because their file may be gone."""
        for engine in (self.engine, self._write_engine):
            engine.dispose()
        self._is_closed = False


def _key_of(lock: str) -> int:
    return int.from_bytes(hashlib.blake2b(lock.encode(), digest_size=7).digest())


def _connect_sqlite(path: Path | None, pragmas: Sequence[str]) -> sqlite3.Connection:
    connection = sqlite3.connect(path or ":memory:", timeout=WAIT_S, check_same_thread=False, isolation_level=None)
    try:
        for pragma in ("journal_mode = WAL", "secure_delete = ON", *pragmas):
            connection.execute(f"PRAGMA {pragma}").fetchall()
    except sqlite3.Error:
        connection.close()
        raise
    return connection


def _connect_postgres(place: Postgres, schema: str) -> Any:
    import psycopg  # slow to import, and not needed with SQLite

    defaults = {"connect_timeout": _CONNECT_S, "application_name": "kibubu-console", "tcp_user_timeout": WAIT_S * 1_000}
    given: dict[str, Any] = defaults | psycopg.conninfo.conninfo_to_dict(place.url)
    if place.password:
        given["password"] = place.password
    # Without prepared statements, each query is planned for its own values, and skips the partitions that it can.
    connection = psycopg.connect(**given, client_encoding="utf8", prepare_threshold=None)
    connection.execute(
        f"SET lock_timeout = '{WAIT_S}s'; SET idle_in_transaction_session_timeout = '{STALLED_S}s'; SET jit = off"
        + (f"; SET search_path = {schema}" if schema else "")
    )
    connection.commit()
    return connection


class LeaseLostError(Exception):
    """Another process holds the lease. Nothing was written."""


class Lease:
    """A lease in the columns `follower` and `renewed_ms` of a table that has one row.

    It lets one process at a time do a piece of work that several consoles could do. Every write transaction begins by
    renewing the lease, and fails if another process has taken it. A process that wakes from a stall therefore cannot
    write.
    """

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
