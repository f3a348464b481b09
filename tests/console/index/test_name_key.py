"""The search index holds no name in plain text, also if release 0.3.0 wrote it."""

from contextlib import closing

import pytest
from kibubu.ledger.v1 import ledger_pb2

from console.database.engine import UnusableDatabaseError, is_postgres
from console.index import queries, search_index, tables, writer
from console.index.search_index import SearchIndex

NAME = "Zawadi Mwangi"


def add_account(index):
    with index.writing() as db:
        writer.take_accounts(db, [ledger_pb2.Account(account_number=1, name=NAME)])


def found(index):
    with index.reading() as db:
        return [row["name"] for row in queries.accounts_named(db, ["zaw", "mwang"])]


def shows_name(index):
    if index.path is not None:
        content = b"".join(file.read_bytes() for file in index.path.parent.iterdir())
    else:
        with index.reading() as db:
            names = db.exec_driver_sql("SELECT tablename FROM pg_tables WHERE schemaname = 'search_index'").all()
            content = repr([[*map(tuple, db.exec_driver_sql(f"TABLE {name}"))] for (name,) in names]).encode()
    return b"awadi" in content or b"wangi" in content


def turn_into_format_3(index):
    with index.writing() as db:
        db.execute(tables.cursor.update().values(format=3, position=9, as_of_ns=7))
        for statement in (
            "ALTER TABLE cursor DROP COLUMN key_fingerprint",
            "DROP TABLE account_details",
            "CREATE TABLE accounts (number integer PRIMARY KEY, ledger bigint, kind bigint, name text, handle text)",
            "CREATE INDEX accounts_by_kind ON accounts (ledger, kind, number)",
            f"INSERT INTO accounts VALUES (1, 404, 1, '{NAME}', '')",
            f"INSERT INTO names {'' if is_postgres(db) else '(rowid, name)'} VALUES (1, '{NAME.lower()}')",
            *([] if is_postgres(db) else ["PRAGMA user_version = 3"]),
        ):
            db.exec_driver_sql(statement)
    index.close()


def test_the_index_of_release_0_3_0_keeps_its_position_and_no_plain_name(index, place):
    turn_into_format_3(index)
    assert index.path is None or shows_name(index)
    with closing(SearchIndex(place, b"key")) as migrated:
        with migrated.reading() as db:
            cursor = db.execute(tables.cursor.select()).one()
        assert (cursor.position, cursor.as_of_ns, shows_name(migrated)) == (9, 0, False)
        add_account(migrated)
        assert (found(migrated), shows_name(migrated)) == ([NAME], False)
    with closing(SearchIndex(place, b"key")) as again:
        assert found(again) == [NAME]


def test_another_key_is_refused_by_a_shared_index_until_the_old_key_is_given_up(index, place, monkeypatch):
    monkeypatch.setattr(search_index, "INDEX_LEASE_S", -1)
    add_account(index)
    if index.path is None:
        with pytest.raises(UnusableDatabaseError, match=r"another index\.key") as refused:
            SearchIndex(place, b"another key")
        assert found(index) == [NAME]
        with index.writing() as db:
            db.exec_driver_sql(str(refused.value).partition(" and run ")[2])
    with closing(SearchIndex(place, b"another key")) as other:
        assert found(other) == []
        other.release_lease()
        for use in (found, add_account, SearchIndex.take_lease):
            with pytest.raises(UnusableDatabaseError, match=r"another index\.key"):
                use(index)
        add_account(other)
        assert found(other) == [NAME]
