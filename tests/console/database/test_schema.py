import sqlite3
from contextlib import closing

import pytest
import sqlalchemy as sa
from alembic.autogenerate import compare_metadata
from alembic.runtime.migration import MigrationContext

from console.access.audit_log import AuditLog
from console.database.engine import UnusableDatabaseError
from console.database.tables import metadata
from console.records import Records
from tests.console.database.released import released_file


def differences(records):
    with records.reading() as db:
        found = compare_metadata(MigrationContext.configure(db), metadata)
        keys = {name: sa.inspect(db).get_pk_constraint(name)["constrained_columns"] for name in metadata.tables}
    return found + [name for name, table in metadata.tables.items() if keys[name] != table.primary_key.columns.keys()]


def test_the_revisions_produce_exactly_the_declared_tables(records):
    assert differences(records) == []


def test_a_table_that_differs_from_its_declaration_is_noticed(records):
    with records.transaction() as db:
        db.exec_driver_sql("ALTER TABLE passkeys ADD COLUMN planted TEXT")
    assert len(differences(records)) == 1


def test_a_released_file_keeps_every_row_and_is_then_refused_by_its_release(tmp_path):
    before = released_file(tmp_path)
    with closing(Records(tmp_path)) as records:
        assert differences(records) == []
        assert [(records.secret,)] == before["secret"]
        entries = [tuple(entry.values())[:7] for entry in reversed(AuditLog(records, int).newest())]
        assert entries == before["trail"]
    with closing(sqlite3.connect(tmp_path / "console.sqlite")) as db:
        assert db.execute("PRAGMA user_version").fetchone()[0] > 1
        for table in ("factors", "passkeys"):
            width = len(before[table][0])
            assert [row[:width] for row in db.execute(f"SELECT * FROM {table}")] == before[table]
        for table, rows in before.items():
            assert db.execute(f"SELECT count(*) FROM {table}").fetchone()[0] == len(rows) > 0


def test_the_database_of_a_later_release_is_refused(records, place):
    with records.transaction() as db:
        db.exec_driver_sql("UPDATE alembic_version SET version_num = 'later'")
    with pytest.raises(UnusableDatabaseError, match="later release"):
        Records(place)
