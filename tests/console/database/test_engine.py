from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing

import pytest
import sqlalchemy as sa
from sqlalchemy.exc import IntegrityError

from console.database.columns import insert_new, total, upsert
from console.database.tables.access import passkeys
from console.records import Records

ROW = {"id": b"1", "name": "a", "public_key": b"", "uses": 1}


def uses(records):
    with records.reading() as db:
        return db.scalar(sa.select(total(passkeys.c.uses)))


def test_closing_a_database_in_memory_waits_for_the_thread_that_reads_it():
    records = Records(None)
    with ThreadPoolExecutor(1) as pool, records.reading():
        closed = pool.submit(records.close)
        assert not wait([closed], timeout=0.2).done
        assert uses(records) == 0
    closed.result()


def test_a_connection_that_is_in_use_at_closing_is_closed_when_it_returns(records):
    closed = []
    sa.event.listen(records.engine, "close", lambda connection, _: closed.append(connection))
    with records.reading() as db:
        lent = db.connection.dbapi_connection
        records.close()
        assert lent not in closed
    assert lent in closed


def test_an_inner_transaction_is_undone_with_the_outer_one(records):
    def fail():
        with records.transaction():
            with records.transaction("inner") as db:
                db.execute(passkeys.insert(), ROW)
            assert uses(records) == 1
            raise KeyError

    with pytest.raises(KeyError):
        fail()
    assert uses(records) == 0


def test_transactions_with_one_lock_lose_no_update_across_consoles(records, place):
    def count(database):
        for _ in range(10):
            with database.transaction("count") as db:
                upsert(db, passkeys, ROW | {"uses": uses(database) + 1})

    with closing(Records(place)) as other, ThreadPoolExecutor(4) as pool:
        list(pool.map(count, [records, other] * 2))
    assert uses(records) == 40


def test_a_snapshot_does_not_see_a_later_commit(records, place):
    with closing(Records(place)) as other, records.reading():
        assert uses(records) == 0
        with other.transaction() as db:
            db.execute(passkeys.insert(), ROW)
        assert uses(records) == 0
    assert uses(records) == 1


def test_upsert_adds_or_replaces_and_insert_new_keeps_the_first_row(records):
    with records.transaction() as db:
        assert [insert_new(db, passkeys, ROW), insert_new(db, passkeys, ROW | {"uses": 9})] == [True, False]
        upsert(db, passkeys, [ROW | {"name": "b\0", "uses": 1 << 60}], adding=["uses"])
        assert db.scalar(sa.select(passkeys.c.name)) == "b\ufffd"
    assert repr(uses(records)) == repr((1 << 60) + 1)


def test_an_error_does_not_quote_the_statement_s_values(records):
    with pytest.raises(IntegrityError) as raised, records.transaction() as db:
        db.execute(passkeys.insert(), [ROW | {"name": "Wanjiru"}] * 2)
    assert "Wanjiru" not in str(raised.value)
