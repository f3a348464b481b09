"""This module brings the tables of the console's records to the newest revision, completely or not at all."""

from __future__ import annotations

import logging
import threading
from functools import cache
from pathlib import Path

import sqlalchemy as sa
from alembic import command
from alembic.config import Config
from alembic.runtime.migration import MigrationContext
from alembic.script import ScriptDirectory

from console.database.engine import Database, UnusableDatabaseError

BASELINE = "1"
# The user_version of a SQLite file. Release 0.2.0 writes the first, and refuses a file that has any later one.
_RELEASED_FORMAT, _ALEMBIC_FORMAT = 1, 2
_ONE_AT_A_TIME = threading.Lock()  # Alembic keeps its state in global variables
logging.getLogger("alembic").setLevel(logging.WARNING)


def _config() -> Config:
    config = Config()
    config.set_main_option("script_location", "console.database:migrations")
    return config


@cache
def _revisions() -> tuple[str, ...]:
    """Return this release's revisions, newest first."""
    return tuple(script.revision for script in ScriptDirectory.from_config(_config()).walk_revisions())


def require_newest(database: Database) -> None:
    """Raise UnusableDatabaseError unless the database has exactly this release's tables."""
    with database.reading() as db:
        found = MigrationContext.configure(db).get_current_revision()
    if found != _revisions()[0]:
        raise UnusableDatabaseError(
            "the console's database is empty or belongs to another release; start the console of this release first"
        )


def migrate(database: Database) -> None:
    """Apply the missing revisions. Raises UnusableDatabaseError for the database of a later release."""
    config, known = _config(), _revisions()
    with _ONE_AT_A_TIME, database.transaction("schema") as db:
        config.attributes["connection"] = db
        file_format = db.exec_driver_sql("PRAGMA user_version").scalar_one() if isinstance(database.place, Path) else 0
        found = MigrationContext.configure(db).get_current_revision()
        if file_format > _ALEMBIC_FORMAT or found not in (None, *known):
            raise UnusableDatabaseError("the console's database was written by a later release")
        if found == known[0]:
            return
        if file_format == _RELEASED_FORMAT:
            _adopt_released_tables(db, config)
        command.upgrade(config, "head")
        if not database.is_postgres:
            db.exec_driver_sql(f"PRAGMA user_version = {_ALEMBIC_FORMAT}")


def _adopt_released_tables(db: sa.Connection, config: Config) -> None:
    """Copy the rows of a file of release 0.2.0 into the baseline's tables.

    The columns are the same, but later revisions need the baseline's types and constraint names.
    """
    own = "SELECT name FROM sqlite_master WHERE type = ? AND name NOT LIKE 'sqlite%'"
    tables = db.exec_driver_sql(own, ("table",)).scalars().all()
    for index in db.exec_driver_sql(own, ("index",)).scalars().all():
        db.exec_driver_sql(f'DROP INDEX "{index}"')
    for table in tables:
        db.exec_driver_sql(f'ALTER TABLE "{table}" RENAME TO "released_{table}"')
    command.upgrade(config, BASELINE)
    for table in tables:
        db.exec_driver_sql(f'INSERT INTO "{table}" SELECT * FROM "released_{table}"')
        db.exec_driver_sql(f'DROP TABLE "released_{table}"')
