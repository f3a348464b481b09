"""This module opens the console's records: users' factors, login sessions, the audit log and bank statements.

Unlike the search index, they cannot be rebuilt.
"""

from __future__ import annotations

import secrets
from pathlib import Path

import sqlalchemy as sa

from console.database.engine import Database, Postgres
from console.database.schema import migrate
from console.database.tables.access import secret

FILE_NAME = "console.sqlite"


class Records(Database):
    """The records, in PostgreSQL, in a SQLite file in the given folder, or, for None, in memory."""

    def __init__(self, place: Path | Postgres | None) -> None:
        """Open and migrate the database. Raises SQLAlchemyError and OSError."""
        self.path = place / FILE_NAME if isinstance(place, Path) else None
        if self.path is not None:
            self.path.touch(0o600)  # it holds a secret, and SQLite would create it world-readable
        super().__init__(self.path or place, pragmas=["synchronous = FULL"])
        try:
            migrate(self)
            self.secret = self._secret()
        except BaseException:
            self.close()
            raise

    def mappings(self, query: sa.Executable) -> list[sa.RowMapping]:
        with self.reading() as db:
            return list(db.execute(query).mappings())

    def write(self, statement: sa.Update | sa.Delete, lock: str = "") -> int:
        """Run one statement in a write transaction, and return the number of rows that it changed."""
        with self.transaction(lock) as db:
            return db.execute(statement).rowcount

    def _secret(self) -> bytes:
        """Return the secret that all consoles on this database share, which is created if necessary."""
        with self.transaction("secret") as db:
            if (value := db.scalar(sa.select(secret.c.value))) is None:
                db.execute(secret.insert().values(value=(value := secrets.token_bytes(32))))
            return bytes(value)
