"""This module stores the outbox's feed cursor and unsent messages in one SQLite file.

Both change in one transaction, so a crash never loses an event or turns one into a message twice.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from pathlib import Path

from ussd_edge.sms.interface import Sms
from ussd_edge.sms.limits import TOO_OLD_KEPT_MAX
from ussd_edge.sms.sending import QueuedSms

_SCHEMA = """
CREATE TABLE IF NOT EXISTS cursor (only_row INTEGER PRIMARY KEY CHECK (only_row = 1), position INTEGER, offset INTEGER);
CREATE TABLE IF NOT EXISTS waiting (
    id TEXT PRIMARY KEY, msisdn TEXT NOT NULL, text TEXT NOT NULL, made_ns INTEGER NOT NULL,
    attempts INTEGER NOT NULL DEFAULT 0, due_ms INTEGER NOT NULL DEFAULT 0
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS too_old (
    number INTEGER PRIMARY KEY, id TEXT NOT NULL, msisdn TEXT NOT NULL, text TEXT NOT NULL, made_ns INTEGER NOT NULL
);
CREATE INDEX IF NOT EXISTS too_old_by_time ON too_old (made_ns);
"""
_WITH_TEXTS = ("waiting", "too_old")
# The file's user_version counts the migrations applied. Each only adds, so an older outbox can still read the file.
_MIGRATIONS = (
    "ALTER TABLE waiting ADD COLUMN parts_taken INTEGER NOT NULL DEFAULT 0;",
    "CREATE TABLE one_of_several (only_row INTEGER PRIMARY KEY CHECK (only_row = 1));",
    # The accounts of a message, each between spaces.
    "".join(f"ALTER TABLE {table} ADD COLUMN accounts TEXT NOT NULL DEFAULT '';" for table in _WITH_TEXTS),
)
# An ID is position.offset.party, and as a string "7.10" would sort before "7.2".
_AS_IN_THE_FEED = "made_ns, CAST(id AS INTEGER), CAST(substr(id, instr(id, '.') + 1) AS INTEGER), id"
_TEXT = "id, msisdn, text, made_ns, accounts"
_QUEUE = f"INSERT OR IGNORE INTO waiting ({_TEXT}) VALUES (?, ?, ?, ?, ?)"


class OutboxStoreError(Exception):
    """The state file cannot be opened, or another outbox is using it."""


def _make_private(path: Path) -> None:
    """Make the files private, because they hold customers' messages.

    SQLite gives new side files the main file's mode.
    """
    path.touch(mode=0o600)
    for file in (path, *(path.with_name(path.name + end) for end in ("-wal", "-shm", "-journal"))):
        if file.exists():
            file.chmod(0o600)


class OutboxStore:
    def __init__(self, path: Path) -> None:
        self.changes = 0  # increases whenever a message is queued or finished
        try:
            path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            _make_private(path)
            self._db = sqlite3.connect(path, isolation_level=None, timeout=0)
            with ExitStack() as on_failure:
                on_failure.callback(self._db.close)
                self._db.execute("PRAGMA locking_mode = EXCLUSIVE")
                self._db.execute("PRAGMA journal_mode = WAL")
                self._db.execute("PRAGMA synchronous = FULL")
                self._db.executescript(f"BEGIN IMMEDIATE; {_SCHEMA} COMMIT;")
                self._migrate()
                on_failure.pop_all()
        except (sqlite3.Error, OSError) as error:
            raise OutboxStoreError(f"{path}: {error}") from error

    def _migrate(self) -> None:
        (had,) = self._db.execute("PRAGMA user_version").fetchone()
        for version, migration in enumerate(_MIGRATIONS[had:], had + 1):
            self._db.executescript(f"BEGIN IMMEDIATE; {migration} PRAGMA user_version = {version}; COMMIT;")

    def _transaction(self) -> sqlite3.Connection:
        """Begin a transaction, and return the context manager that commits it or rolls it back."""
        self._db.execute("BEGIN IMMEDIATE")
        return self._db

    def close(self) -> None:
        self._db.close()

    @property
    def cursor(self) -> tuple[int, int] | None:
        """The (position, offset) at which reading continues, or None if reading has not begun."""
        row = self._db.execute("SELECT position, offset FROM cursor").fetchone()
        return (row[0], row[1]) if row else None

    def append(self, position: int, offset: int, texts: Sequence[Sms]) -> None:
        """Store new messages together with the cursor up to which the feed was read."""
        rows = [(sms.id, sms.msisdn, sms.text, sms.made_ns, _listed(sms.accounts)) for sms in texts]
        self.changes += len(rows)
        with self._transaction():
            self._db.executemany(_QUEUE, rows)
            self._db.execute("INSERT OR REPLACE INTO cursor VALUES (1, ?, ?)", (position, offset))

    def all_waiting(self) -> list[tuple[QueuedSms, int]]:
        """Return each unsent message with its due time in milliseconds by the local clock, oldest first."""
        rows = self._db.execute(
            f"SELECT {_TEXT}, parts_taken, attempts, due_ms FROM waiting ORDER BY {_AS_IN_THE_FEED}"
        )
        return [(QueuedSms(_sms_of(*row[:6]), row[6]), row[7]) for row in rows]

    def waiting_ids(self) -> list[str]:
        return [row[0] for row in self._db.execute("SELECT id FROM waiting")]

    @property
    def is_one_of_several(self) -> bool:
        """Whether another outbox may have sent messages that this file does not record."""
        return self._db.execute("SELECT 1 FROM one_of_several").fetchone() is not None

    def become_one_of_several(self) -> None:
        self._db.execute("INSERT OR IGNORE INTO one_of_several VALUES (1)")

    def rewind(self, position: int) -> int:
        """After a restore, delete the messages from this position on, and return how many of them were queued."""
        with self._transaction():
            gone = self._db.execute("DELETE FROM waiting WHERE CAST(id AS INTEGER) >= ?", (position,))
            self._db.execute("DELETE FROM too_old WHERE CAST(id AS INTEGER) >= ?", (position,))
            self._db.execute("INSERT OR REPLACE INTO cursor VALUES (1, ?, 0)", (position,))
        self.changes += 1
        return gone.rowcount

    def settle(
        self,
        done: Sequence[str],
        again: Sequence[tuple[str, int]],
        too_old: Sequence[str] = (),
        parts_taken: Iterable[tuple[str, int]] = (),
    ) -> None:
        """Store results: `done` are deleted, `again` are retried at the given time, and `too_old` are kept unsent."""
        self.changes += len(done) + len(too_old)
        with self._transaction():
            self._db.executemany(
                f"INSERT INTO too_old ({_TEXT}) SELECT {_TEXT} FROM waiting WHERE id = ?", _each(too_old)
            )
            self._db.executemany("DELETE FROM waiting WHERE id = ?", _each((*done, *too_old)))
            self._db.executemany(
                "UPDATE waiting SET attempts = attempts + 1, due_ms = ? WHERE id = ?",
                [(due, one) for one, due in again],
            )
            self._db.executemany(
                "UPDATE waiting SET parts_taken = ? WHERE id = ?", [(count, one) for one, count in parts_taken]
            )

    def requeue_expired(self, since_ns: int, limit: int) -> list[QueuedSms]:
        """Queue and return the expired messages that are within a raised age limit."""
        with self._transaction():
            rows = self._db.execute(
                f"SELECT number, {_TEXT} FROM too_old WHERE made_ns >= ? ORDER BY number LIMIT ?", (since_ns, limit)
            ).fetchall()
            self._db.executemany(_QUEUE, [row[1:] for row in rows])
            self._db.executemany("DELETE FROM too_old WHERE number = ?", [row[:1] for row in rows])
        self.changes += len(rows)
        return [QueuedSms(_sms_of(*row[1:])) for row in rows]

    def erase(self, accounts: Iterable[int], expired_before_ns: int) -> list[str]:
        """Delete the messages of these accounts, leaving no remains in the files. Return the IDs of the queued ones.

        Expired messages from before the given time go too, because earlier releases noted no accounts.
        """
        ids = []
        with self._transaction():
            for wanted in ((_listed([account]),) for account in accounts):
                ids += [row[0] for row in self._db.execute("SELECT id FROM waiting WHERE instr(accounts, ?)", wanted)]
                for table in _WITH_TEXTS:
                    self._db.execute(f"DELETE FROM {table} WHERE instr(accounts, ?)", wanted)
            self.forget_too_old(expired_before_ns)
        self.changes += len(ids)
        self._db.execute("VACUUM")  # Free pages hold the messages that were sent.
        self._db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
        return ids

    def forget_too_old(self, before_ns: int) -> None:
        """Delete the expired messages from before this time, and all but the newest TOO_OLD_KEPT_MAX."""
        self._db.execute(
            "DELETE FROM too_old WHERE made_ns < ? OR number <= (SELECT max(number) FROM too_old) - ?",
            (before_ns, TOO_OLD_KEPT_MAX),
        )

    @property
    def waiting(self) -> int:
        return int(self._db.execute("SELECT count(*) FROM waiting").fetchone()[0])

    @property
    def too_old(self) -> int:
        return int(self._db.execute("SELECT count(*) FROM too_old").fetchone()[0])


def _listed(accounts: Iterable[int]) -> str:
    return f" {' '.join(map(str, accounts))} "


def _sms_of(sms_id: str, msisdn: str, text: str, made_ns: int, accounts: str, parts_taken: int = 0) -> Sms:
    return Sms(sms_id, msisdn, text, made_ns, parts_taken, tuple(map(int, accounts.split())))


def _each(ids: Iterable[str]) -> list[tuple[str]]:
    return [(one,) for one in ids]
