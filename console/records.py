"""This module manages the console's own SQLite database: users' factors, the audit log and bank statements.

Unlike the search index, it cannot be rebuilt.
"""

from __future__ import annotations

import secrets
import sqlite3
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

# The file's user_version counts the migrations applied.
_MIGRATIONS = (
    """
    CREATE TABLE secret (value BLOB NOT NULL);
    CREATE TABLE factors (
        name TEXT PRIMARY KEY, invitation_hash TEXT NOT NULL, salt BLOB NOT NULL, sealed BLOB NOT NULL,
        code_step INTEGER NOT NULL DEFAULT 0, subject TEXT UNIQUE
    );
    CREATE TABLE passkeys (id BLOB PRIMARY KEY, name TEXT NOT NULL, public_key BLOB NOT NULL, uses INTEGER NOT NULL);
    CREATE INDEX passkeys_by_name ON passkeys (name);
    CREATE TABLE trail (
        number INTEGER PRIMARY KEY, time_ns INTEGER NOT NULL, person TEXT NOT NULL, role TEXT NOT NULL,
        action TEXT NOT NULL, subject TEXT NOT NULL, detail TEXT NOT NULL
    );
    CREATE INDEX trail_by_subject ON trail (subject);
    CREATE INDEX trail_by_person ON trail (person);
    CREATE TABLE bank_accounts (
        currency TEXT, name TEXT, first_day TEXT NOT NULL, last_day TEXT NOT NULL, opening_minor INTEGER NOT NULL,
        closing_minor INTEGER NOT NULL, PRIMARY KEY (currency, name)
    );
    CREATE TABLE bank_statements (
        digest BLOB PRIMARY KEY, currency TEXT NOT NULL, bank_account TEXT NOT NULL, time_ns INTEGER NOT NULL,
        person TEXT NOT NULL
    );
    CREATE TABLE bank_lines (
        number INTEGER PRIMARY KEY, currency TEXT NOT NULL, bank_account TEXT NOT NULL, day TEXT NOT NULL,
        amount_minor INTEGER NOT NULL, reference TEXT NOT NULL, text TEXT NOT NULL, settlement INTEGER,
        was_reopened INTEGER NOT NULL DEFAULT 0
    );
    CREATE INDEX bank_lines_open ON bank_lines (currency, settlement, day);
    CREATE INDEX bank_lines_by_day ON bank_lines (currency, bank_account, day, amount_minor);
    CREATE TABLE settlements (
        number INTEGER PRIMARY KEY AUTOINCREMENT, currency TEXT NOT NULL, time_ns INTEGER NOT NULL,
        person TEXT NOT NULL, note TEXT NOT NULL, difference_minor INTEGER NOT NULL
    );
    CREATE TABLE settled_issues (
        id TEXT, settlement INTEGER, amount_minor INTEGER NOT NULL, PRIMARY KEY (id, settlement)
    );
    """,
)


class Records:
    """The database, with one connection that threads share under a lock. Without a `folder`, it is kept in memory."""

    def __init__(self, folder: Path | None) -> None:
        """Open and migrate the database. Raises sqlite3.Error and OSError."""
        self.path = folder / "console.sqlite" if folder is not None else None
        if self.path is not None:
            self.path.touch(0o600)  # it holds a secret, and SQLite would create it world-readable
        self._db = sqlite3.connect(self.path or ":memory:", check_same_thread=False, isolation_level=None)
        self._db.row_factory, self._turn = sqlite3.Row, threading.RLock()
        try:
            self.secret = self._prepared()
        except sqlite3.Error:
            self._db.close()
            raise

    def _prepared(self) -> bytes:
        """Apply the migrations, and return the console's secret, which is created if necessary."""
        self._db.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;")
        (had,) = self._db.execute("PRAGMA user_version").fetchone()
        if had > len(_MIGRATIONS):
            raise sqlite3.DatabaseError(f"{self.path} was written by a later release")
        for version, migration in enumerate(_MIGRATIONS[had:], had + 1):
            self._db.executescript(f"BEGIN IMMEDIATE; {migration} PRAGMA user_version = {version}; COMMIT;")
        with self.open() as db:
            db.execute("INSERT INTO secret SELECT ? WHERE NOT EXISTS (SELECT 1 FROM secret)", [secrets.token_bytes(32)])
            return bytes(db.execute("SELECT value FROM secret").fetchone()[0])

    @contextmanager
    def open(self) -> Iterator[sqlite3.Connection]:
        """Open a transaction. A nested call joins the outer transaction."""
        with self._turn:
            if self._db.in_transaction:
                yield self._db
                return
            with self._db:
                self._db.execute("BEGIN")
                yield self._db

    def close(self) -> None:
        with self._turn:
            self._db.close()
