"""This module opens the search index, in a SQLite file or a schema of PostgreSQL, and decides which console writes it.

One console at a time holds a lease. A damaged file, or one of another format, is rebuilt.
"""

from __future__ import annotations

import logging
import sqlite3
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import sqlalchemy as sa
from sqlalchemy.exc import DBAPIError, SQLAlchemyError

from console.database.engine import Database, Lease, Postgres, UnusableDatabaseError, is_postgres, now_ms, take_lock
from console.errors import RefusedError
from console.index import name_search
from console.index.name_search import KEYS, NameKey
from console.index.tables import FORMAT, FORMAT_WITH_PLAIN_NAMES, accounts, cursor, erasures, metadata
from console.languages import N_
from console.limits import INDEX_LEASE_S, INDEX_READ_S_MAX

FILE_NAME, SCHEMA = "index.sqlite", "search_index"
_LOCK = "search index"
# A power cut may lose the last transactions, but it loses their cursor with them.
_PRAGMAS = ("synchronous = NORMAL", "cache_size = -131072", "wal_autocheckpoint = 25000")
# SQLite gathers no statistics by itself. These are the rows that share a first column, in ten million payments.
_ROWS_PER_VALUE = {
    "by_payer": 10, "by_payee": 10, "by_reference": 5, "by_amount": 1_000, "by_status": 10_000, "by_state": 100_000,
    "by_kind": 1_000_000, "by_time": 2,
}  # fmt: skip
# A rebuild takes hours, so these errors do not trigger one: another console has the file, or the disk is full.
_NOT_THE_FILES_FAULT = (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_FULL, sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_READONLY)
_QUERY_CANCELED = "57014"  # PostgreSQL's SQLSTATE for a statement that timed out
_KEY_FINGERPRINT = sa.select(cursor.c.key_fingerprint)
_log = logging.getLogger("kibubu.console")


def is_damage(error: Exception) -> bool:
    return _code_of(error) in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)


def _code_of(error: Exception) -> int:
    """Return SQLite's primary result code, without the extended bits."""
    return int(getattr(getattr(error, "orig", error), "sqlite_errorcode", 0)) & 0xFF


class SearchIndex:
    """The search index, in PostgreSQL or in the given folder. For None, there is no index."""

    def __init__(self, place: Path | Postgres | None, secret: bytes) -> None:
        """Open the index, and create it if necessary. `secret` protects its names. Raises SQLAlchemyError."""
        self.path = place / FILE_NAME if isinstance(place, Path) else None
        self.exists = place is not None
        self.is_damaged = False
        self._database = Database(self.path or place, pragmas=_PRAGMAS, schema=SCHEMA)
        self._key = KEYS[self._database.engine.dialect] = NameKey(secret)
        self._lease = Lease(self._database, cursor, _LOCK)
        self._replacing = threading.RLock()
        try:
            if self.exists:
                self._open()
        except SQLAlchemyError as error:
            if self.path is None or _code_of(error) in _NOT_THE_FILES_FAULT:
                self.close()
                raise
            _log.warning("rebuilding the search index: %s", error)
            self.rebuild()

    def _open(self) -> None:
        with self._database.transaction("search index schema") as db:
            if is_postgres(db):
                has_cursor = db.scalar(sa.func.to_regclass("cursor").select())
                found = db.scalar(sa.select(cursor.c.format)) if has_cursor else 0
            else:
                found = db.exec_driver_sql("PRAGMA user_version").scalar_one()
            if not found:
                self._create(db, "")
            elif found == FORMAT_WITH_PLAIN_NAMES:
                take_lock(db, _LOCK)
                db.exec_driver_sql("ALTER TABLE cursor ADD COLUMN key_fingerprint TEXT")
                self._replace_accounts(db, "accounts")
            elif found != FORMAT:
                remedy = f"; stop all consoles, and run DROP SCHEMA {SCHEMA} CASCADE" if is_postgres(db) else ""
                raise UnusableDatabaseError(
                    f"the search index has the format {found}, and this release needs {FORMAT}{remedy}"
                )
            if is_postgres(db):  # Other consoles may depend on the key, whereas a file belongs to this one.
                self._require_own_key(db)
            if db.execute(_KEY_FINGERPRINT).scalar_one() != self._key.fingerprint:
                take_lock(db, _LOCK)
                self._replace_accounts(db, accounts.name)
        self._database.scrub([])  # Dropped names stay in the file until a checkpoint, which a crash may have prevented.

    def _replace_accounts(self, db: sa.Connection, table_name: str) -> None:
        """Drop all accounts with their names. The index counts as incomplete until the follower has read them again."""
        _log.warning("the search index reads all accounts again, to encrypt their names with this console's key")
        start = {"format": FORMAT, "key_fingerprint": self._key.fingerprint, "as_of_ns": 0}
        db.execute(cursor.update().values(**start, follower=self._lease.holder, renewed_ms=now_ms(db)))
        for name in (table_name, "names"):
            db.exec_driver_sql(f"DROP TABLE {name}")
        accounts.create(db)
        name_search.create(db)
        if not is_postgres(db):
            db.exec_driver_sql(f"PRAGMA user_version = {FORMAT}")

    def _require_own_key(self, db: sa.Connection) -> None:
        # A snapshot that began during a rebuild sees only empty tables.
        if db.scalar(_KEY_FINGERPRINT) not in (None, "", self._key.fingerprint):
            raise UnusableDatabaseError(
                "the search index was made with another index.key; give all consoles the same file, or to change the "
                f"key, stop all consoles and run UPDATE {SCHEMA}.cursor SET key_fingerprint = ''"
            )

    def _create(self, db: sa.Connection, follower: str) -> None:
        if is_postgres(db):
            db.exec_driver_sql(f"DROP SCHEMA IF EXISTS {SCHEMA} CASCADE; CREATE SCHEMA {SCHEMA}")
        metadata.create_all(db, checkfirst=False)
        name_search.create(db)
        start = {"format": FORMAT, "position": 1, "offset": 0, "as_of_ns": 0, "needs_rebuild": False}
        lease = {"follower": follower, "renewed_ms": now_ms(db)}
        db.execute(cursor.insert().values(**start, **lease, key_fingerprint=self._key.fingerprint))
        if not is_postgres(db):
            db.exec_driver_sql("ANALYZE sqlite_master")
            statistics = [(name, f"10000000 {rows} 1") for name, rows in _ROWS_PER_VALUE.items()]
            db.exec_driver_sql("INSERT INTO sqlite_stat1 VALUES ('payments', ?, ?)", statistics)
            db.exec_driver_sql("ANALYZE sqlite_master")
            db.exec_driver_sql(f"PRAGMA user_version = {FORMAT}")

    @property
    def as_of_ns(self) -> int:
        """The time up to which the index is complete, or 0 if it cannot be read. Inside `reading`, the snapshot's."""
        return self._read_cursor(cursor.c.as_of_ns)

    @property
    def awaits_rebuild(self) -> bool:
        return bool(self._read_cursor(cursor.c.needs_rebuild))

    def _read_cursor(self, column: sa.ColumnElement[Any]) -> int:
        try:
            with self.reading() as db:
                return int(db.scalar(sa.select(column)) or 0)
        except RefusedError, SQLAlchemyError:
            return 0

    @contextmanager
    def reading(self, seconds_max: float = INDEX_READ_S_MAX) -> Iterator[sa.Connection]:
        """Open a consistent snapshot. Raises RefusedError if a query exceeds `seconds_max`."""
        if not self.exists:
            raise RefusedError(
                N_("Search is not available, because data_dir is not set in the console's configuration."), status=501
            )
        try:
            with ExitStack() as opened:
                with self._replacing if self.path is not None else ExitStack():
                    is_nested = self._database.is_in_transaction
                    db = opened.enter_context(self._database.reading())
                    if not is_nested:
                        opened.enter_context(_time_limit(db, seconds_max))
                        self._require_own_key(db)  # a rebuild cannot change the snapshot from here
                yield db
        except DBAPIError as error:
            if _code_of(error) == sqlite3.SQLITE_INTERRUPT or getattr(error.orig, "sqlstate", "") == _QUERY_CANCELED:
                raise RefusedError(N_("The search timed out. Add a date, or more of the name.")) from error
            self.is_damaged |= is_damage(error)  # the writer may never reach the damaged page
            raise

    # --- writing ------------------------------------------------------------------------------------------------------

    def take_lease(self) -> bool:
        """Become the index's only writer, unless another console has renewed its lease lately.

        A SQLite file belongs to one console, which does not wait for the lease of its previous run.
        """
        with self._database.reading() as db:
            self._require_own_key(db)
        return self._lease.take(INDEX_LEASE_S if self._database.is_postgres else None)

    def release_lease(self) -> None:
        self._lease.release()

    @contextmanager
    def writing(self) -> Iterator[sa.Connection]:
        """Open a write transaction, and renew the lease or take a released one. Raises LeaseLostError."""
        with self._lease.writing() as db:
            self._require_own_key(db)
            yield db

    def scrub(self) -> bool:
        """Remove the remains of erased names from the file. Return False if a reader has prevented that."""
        with self.writing() as db:
            name_search.drop_removed_words(db)
        if is_done := self._database.scrub([accounts, *name_search.SQLITE_TABLES]):
            with self.writing() as db:
                db.execute(erasures.update().where(~erasures.c.is_scrubbed).values(is_scrubbed=True))
        return is_done

    def request_rebuild(self) -> None:
        """Ask the console that follows the feed to rebuild the index."""
        if self.exists:
            with self._database.transaction() as db:
                db.execute(cursor.update().values(needs_rebuild=True))

    def rebuild(self) -> None:
        """Empty the index. Raises LeaseLostError."""
        self.is_damaged = False
        if self.path is None:
            with self.writing() as db:
                self._create(db, self._lease.holder)
            return
        with self._replacing:
            self._database.close()
            for end in ("-wal", "-shm", ""):
                self.path.with_name(self.path.name + end).unlink(missing_ok=True)
            self._database.reopen()
            self._open()

    def close(self) -> None:
        self._database.close()


@contextmanager
def _time_limit(db: sa.Connection, seconds_max: float) -> Iterator[None]:
    if is_postgres(db):
        db.exec_driver_sql(f"SET LOCAL statement_timeout = {max(int(seconds_max * 1_000), 1)}")
        yield
        return
    connection, end_s = db.connection.driver_connection, time.monotonic() + seconds_max
    assert isinstance(connection, sqlite3.Connection)
    connection.set_progress_handler(lambda: time.monotonic() > end_s, 100_000)
    try:
        yield
    finally:
        connection.set_progress_handler(None, 0)
