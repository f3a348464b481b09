"""This module copies the console's records between a SQLite file and the configured database.

A backup is such a file, whichever database it comes from, so restoring one and moving to PostgreSQL are the same step.
"""

from __future__ import annotations

import sqlite3
import tempfile
from contextlib import closing
from pathlib import Path

import sqlalchemy as sa

from console.database.columns import insert_new
from console.database.engine import Database, UnusableDatabaseError, is_postgres
from console.database.schema import migrate
from console.database.tables import access, care, compliance, metadata

_ROWS_AT_ONCE = 1_000
_FILES_AT_ONCE = 5  # rows of a table that may hold uploaded files
_TRANSIENT = (access.logins, access.login_attempts, access.jobs, access.pending_uploads, access.last_backup)
# A console fills these before anybody has used it.
_REPLACED = (access.secret, compliance.compliance_cursor, compliance.monitoring_state)
# The beginnings of the names of the tables whose sizes would reveal compliance cases.
_SECRET = ("case", "compliance", "goaml", "monitor", "sanction", "trail_details")
# The columns that identify a change. Alerts and imports of sanctions lists are in neither audit log.
_CHANGE_RECORDS = (
    access.trail.c.hash, compliance.compliance_trail.c.hash, compliance.case_alerts.c.key,
    compliance.sanctions_imports.c.time_ns,
)  # fmt: skip
Counts = dict[str, int]  # rows, by table, without the secret tables


def export_file(records: Database, path: Path) -> Counts:
    """Write one moment of the records to a new file, which appears only when it is complete."""
    if path.exists():
        raise FileExistsError(f"{path} exists already")
    with tempfile.TemporaryDirectory(dir=path.parent, prefix=".kibubu-") as folder:
        (partial := Path(folder) / path.name).touch(0o600)
        with closing(Database(partial, pragmas=["synchronous = FULL"])) as copy:
            migrate(copy)
            with records.reading() as source, copy.transaction() as target:
                counts = _copy(source, target)
                lock_users(target)  # Somebody may put the file in place without importing it.
        partial.rename(path)
    return counts


def import_file(path: Path, records: Database, *, is_current: bool = False) -> Counts | None:
    """Copy a file of this or an earlier release into unused records, completely or not at all.

    The file stays as it is. Returns None if it was imported before. Raises UnusableDatabaseError if the records have
    other content. Unless the file is current, it may lack dismissals, so the users must be confirmed.
    """
    with tempfile.TemporaryDirectory(prefix="kibubu-") as folder:
        _duplicate(path, duplicate := Path(folder) / "console.sqlite")
        with closing(Database(duplicate)) as copy:
            migrate(copy)
            with copy.reading() as source, records.transaction("schema") as target:
                if _was_imported(source, target):
                    return None
                if used := [table.name for table in _tables() if table not in _REPLACED and _count(target, table)]:
                    shown = ", ".join(name for name in used if not name.startswith(_SECRET))
                    raise UnusableDatabaseError(
                        f"the console's database already has other records{f' (in {shown})' if shown else ''}, so "
                        "nothing was imported; configure an empty database"
                    )
                for table in (*_REPLACED, *_TRANSIENT):
                    target.execute(table.delete())
                counts = _copy(source, target)
                if not is_current:
                    lock_users(target)
                return counts


def lock_users(db: sa.Connection) -> None:
    """End all sessions, and let nobody log in until the users are confirmed."""
    db.execute(access.logins.delete())
    insert_new(db, care.disabled_users, {"name": care.ALL_USERS, "invitation_hash": ""})


def _duplicate(path: Path, duplicate: Path) -> None:
    try:
        with (
            closing(sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro", uri=True)) as source,
            closing(sqlite3.connect(duplicate)) as target,
        ):
            source.execute("SELECT value FROM secret, trail LIMIT 0")
            source.backup(target)
    except sqlite3.Error as error:
        raise UnusableDatabaseError(f"{path} is not a readable console.sqlite or backup: {error}") from error


def _was_imported(source: sa.Connection, target: sa.Connection) -> bool:
    """Return whether the target has the source's secret and the newest row of each table that records changes."""
    for identity in _CHANGE_RECORDS:
        number = identity.table.c.number
        newest = source.execute(sa.select(number, identity).order_by(number.desc()).limit(1)).first()
        if newest is not None and target.scalar(sa.select(identity).where(number == newest[0])) != newest[1]:
            return False
    secret = sa.select(access.secret.c.value)
    return bool(source.scalar(secret) == target.scalar(secret))


def _tables() -> list[sa.Table]:
    return [table for table in metadata.sorted_tables if table not in _TRANSIENT]


def _count(db: sa.Connection, table: sa.Table) -> int:
    return db.execute(sa.select(sa.func.count()).select_from(table)).scalar_one()


def _copy(source: sa.Connection, target: sa.Connection) -> Counts:
    counts = {}
    for table in _tables():
        at_once = _FILES_AT_ONCE if "content" in table.c else _ROWS_AT_ONCE
        in_order = table.select().order_by(*table.primary_key).execution_options(yield_per=at_once)
        for rows in source.execute(in_order).mappings().partitions():
            target.execute(table.insert(), [dict(row) for row in rows])
        counts[table.name], copied = _count(source, table), _count(target, table)
        if copied != counts[table.name]:
            raise UnusableDatabaseError(f"{table.name}: {copied} of {counts[table.name]} rows arrived, so none is kept")
        if is_postgres(target) and (numbered := table.autoincrement_column) is not None and copied:
            sequence = sa.func.pg_get_serial_sequence(table.name, numbered.name)
            target.execute(sa.select(sa.func.setval(sequence, sa.func.max(numbered))))
    return {name: count for name, count in counts.items() if not name.startswith(_SECRET)}
