"""This module manages the search index's SQLite file, which has one writer and any number of readers.

A damaged file, or one of another format, is rebuilt.
"""

from __future__ import annotations

import logging
import sqlite3
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from console.errors import RefusedError
from console.languages import N_
from console.limits import INDEX_READ_S_MAX

FORMAT = 1
OFFSET_BITS = 20  # a feed event's place is position << OFFSET_BITS | offset
TABLES = """
CREATE TABLE cursor (position INTEGER NOT NULL, offset INTEGER NOT NULL, as_of_ns INTEGER NOT NULL);
INSERT INTO cursor VALUES (1, 0, 0);
CREATE TABLE ledgers (ledger INTEGER PRIMARY KEY);
CREATE TABLE accounts (number INTEGER PRIMARY KEY, ledger INTEGER, kind INTEGER, name TEXT, handle TEXT);
CREATE VIRTUAL TABLE names USING fts5(name, content='', detail=none, columnsize=0, prefix='3 4', tokenize=ascii);
CREATE TABLE payments (
    place INTEGER PRIMARY KEY, id BLOB, time_ns INTEGER, ledger INTEGER, kind INTEGER, payer INTEGER, payee INTEGER,
    amount_minor INTEGER, state INTEGER, status INTEGER, receipt TEXT, reference TEXT, original BLOB,
    payee_minor INTEGER, end_place INTEGER, end_ns INTEGER
);
CREATE TABLE copies (original_place INTEGER, place INTEGER, party TEXT, author TEXT, time_ns INTEGER,
    PRIMARY KEY (original_place, place)) WITHOUT ROWID;
CREATE TABLE revenue (
    ledger INTEGER, day INTEGER, kind INTEGER, payments INTEGER, amount_minor INTEGER, fee_minor INTEGER,
    duty_minor INTEGER, commission_minor INTEGER, PRIMARY KEY (ledger, day, kind)
) WITHOUT ROWID;
CREATE TABLE takings (account INTEGER, day INTEGER, payments INTEGER, in_minor INTEGER, back_minor INTEGER,
    PRIMARY KEY (account, day)) WITHOUT ROWID;
CREATE TABLE balances (account INTEGER, day INTEGER, balance_minor INTEGER, PRIMARY KEY (account, day)) WITHOUT ROWID;
CREATE TABLE issues (
    id TEXT PRIMARY KEY, ledger INTEGER, day INTEGER, amount_minor INTEGER, account INTEGER, text TEXT
);
"""
INDEXES = """
CREATE INDEX by_payer ON payments (payer, time_ns);
CREATE INDEX by_payee ON payments (payee, time_ns);
CREATE INDEX by_amount ON payments (amount_minor, time_ns);
CREATE INDEX by_original ON payments (original) WHERE original IS NOT NULL;
CREATE INDEX issues_by_day ON issues (ledger, day);
CREATE INDEX issues_by_text ON issues (text COLLATE NOCASE);
"""
_CACHE_KIB = 256 * 1_024
# A rebuild takes hours, so these errors do not trigger one: another console has the file, or the disk is full.
_NOT_THE_FILES_FAULT = (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_FULL, sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_READONLY)
_log = logging.getLogger("kibubu.console")


def is_damage(error: Exception) -> bool:
    return _code_of(error) in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)


def _code_of(error: Exception) -> int:
    """Return SQLite's primary result code, without the extended bits."""
    return int(getattr(error, "sqlite_errorcode", 0)) & 0xFF


def place_of(position: int, offset: int) -> int:
    return position << OFFSET_BITS | offset


def position_and_offset(place: int) -> tuple[int, int]:
    return divmod(place, 1 << OFFSET_BITS)


def _read_only(path: Path) -> str:
    return f"{path.absolute().as_uri()}?mode=ro"


class IndexFile:
    """The search index's file. Without a `folder`, there is no index."""

    def __init__(self, folder: Path | None) -> None:
        self.path = folder / "index.sqlite" if folder is not None else None
        self.as_of_ns = 0  # the index is complete up to this time
        self.needs_rebuild = False  # asks the follower to rebuild the index
        self._writing, self._replacing = threading.Lock(), threading.Lock()
        self._db = sqlite3.connect(":memory:", check_same_thread=False)
        if self.path is not None:
            try:
                self._open(self.path)
            except sqlite3.DatabaseError as error:
                if _code_of(error) in _NOT_THE_FILES_FAULT:
                    self._db.close()
                    raise
                _log.warning("rebuilding the search index: %s", error)
                self.rebuild()

    def _open(self, path: Path) -> None:
        self._db.close()
        self._db = db = sqlite3.connect(path, check_same_thread=False)
        # A power cut may lose the last transactions, but it loses their cursor with them.
        db.executescript(f"PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA cache_size = -{_CACHE_KIB}")
        db.execute("PRAGMA wal_autocheckpoint = 25000")
        (found,) = db.execute("PRAGMA user_version").fetchone()
        if not found:
            db.executescript(f"BEGIN; {TABLES} {INDEXES} PRAGMA user_version = {FORMAT}; COMMIT")
        elif found != FORMAT:
            raise sqlite3.DatabaseError(f"the file has the unsupported format {found}")
        (self.as_of_ns,) = db.execute("SELECT as_of_ns FROM cursor").fetchone()

    def rebuild(self) -> None:
        assert self.path is not None
        with self._writing, self._replacing:
            self._db.close()
            self.as_of_ns = 0
            for end in ("-wal", "-shm", ""):
                self.path.with_name(self.path.name + end).unlink(missing_ok=True)
            self._open(self.path)
            self.needs_rebuild = False

    @contextmanager
    def writing(self) -> Iterator[sqlite3.Connection]:
        """Open a write transaction."""
        with self._writing, self._db:
            yield self._db

    @contextmanager
    def reading(
        self, seconds_max: float = INDEX_READ_S_MAX, beside: Path | None = None
    ) -> Iterator[sqlite3.Connection]:
        """Open a consistent snapshot.

        Raises RefusedError after `seconds_max`. `beside` is a file to attach as `records`.
        """
        if self.path is None:
            raise RefusedError(
                N_("Search is not available, because data_dir is not set in the console's configuration."), status=501
            )
        end_s = time.monotonic() + seconds_max
        try:
            with ExitStack() as opened:
                with self._replacing:
                    db = opened.enter_context(closing(sqlite3.connect(_read_only(self.path), uri=True)))
                    if beside is not None:
                        db.execute("ATTACH ? AS records", (_read_only(beside),))
                    db.execute("BEGIN").execute("SELECT 1 FROM cursor").fetchall()
                db.row_factory = sqlite3.Row
                db.set_progress_handler(lambda: time.monotonic() > end_s, 100_000)
                yield db
        except sqlite3.DatabaseError as error:
            if _code_of(error) == sqlite3.SQLITE_INTERRUPT:
                raise RefusedError(N_("The search timed out. Add a date, or more of the name.")) from error
            # The writer may never reach the damaged page. With `beside`, the damage may be in the other file.
            self.needs_rebuild |= is_damage(error) and beside is None
            raise

    def close(self) -> None:
        with self._writing:
            self._db.close()
