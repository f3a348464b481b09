import sqlite3
import tarfile
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
import sqlalchemy as sa
from sqlalchemy.exc import DatabaseError, DBAPIError, OperationalError

from console.database import engine
from console.database.engine import LeaseLostError, UnusableDatabaseError
from console.errors import RefusedError
from console.index import search_index
from console.index.search_index import SearchIndex
from console.index.tables import FORMAT, cursor, place_of, position_and_offset
from node.ledger.generation import Generation


def advance(index, as_of_ns):
    with index.writing() as db:
        db.execute(cursor.update().values(as_of_ns=as_of_ns))


@pytest.fixture
def path(tmp_path):
    """Of an index that is complete up to the time 7."""
    with closing(SearchIndex(tmp_path, b"key")) as index:
        advance(index, 7)
    return index.path


@pytest.fixture
def two(postgres_place):
    """The indexes of two consoles on one PostgreSQL database."""
    with closing(SearchIndex(postgres_place, b"key")) as first, closing(SearchIndex(postgres_place, b"key")) as second:
        yield first, second


def as_of_ns(place):
    with closing(SearchIndex(place, b"key")) as index, index.reading() as db:
        assert db.scalar(sa.select(cursor.c.as_of_ns)) == index.as_of_ns
        return index.as_of_ns


def test_it_continues_where_it_was_until_it_is_rebuilt(index, place):
    advance(index, 7)
    assert as_of_ns(place) == 7
    index.rebuild()
    assert as_of_ns(place) == 0


@pytest.mark.parametrize("damage", [lambda content: b"rubbish" + content, lambda content: content[:5_000]])
def test_a_damaged_file_is_rebuilt(path, damage):
    path.write_bytes(damage(path.read_bytes()))
    assert as_of_ns(path.parent) == 0


def test_a_file_of_a_later_format_is_rebuilt(path):
    with closing(sqlite3.connect(path)) as db:
        db.execute(f"PRAGMA user_version = {FORMAT + 1}")
    assert as_of_ns(path.parent) == 0


def test_the_file_of_a_released_version_is_rebuilt(tmp_path):
    with tarfile.open(Path(__file__).parents[2] / "released" / "0.2.0" / "data.tar.xz") as archive:
        content = next(archive.extractfile(one).read() for one in archive if one.name.endswith("/index.sqlite"))
    (tmp_path / "index.sqlite").write_bytes(content)
    assert as_of_ns(tmp_path) == 0


def test_a_shared_index_of_a_later_format_is_refused_and_kept(two, postgres_place):
    with two[0].writing() as db:
        db.execute(cursor.update().values(format=FORMAT + 1, as_of_ns=7))
    with pytest.raises(UnusableDatabaseError, match="format"):
        SearchIndex(postgres_place, b"key")
    assert two[0].as_of_ns == 7


def test_a_file_that_another_program_has_locked_is_left_alone(path, monkeypatch):
    monkeypatch.setattr(engine, "WAIT_S", 0)
    with closing(sqlite3.connect(path)) as db:
        db.executescript("PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE")
        with pytest.raises(OperationalError, match="locked"):
            SearchIndex(path.parent, b"key")
    assert as_of_ns(path.parent) == 7


def test_damage_that_only_a_reader_meets_is_noted(path):
    with closing(sqlite3.connect(path)) as db:
        asked = "SELECT (rootpage - 1) * page_size FROM sqlite_schema, pragma_page_size WHERE name = 'takings'"
        (at,) = db.execute(asked).fetchone()
    with path.open("r+b") as file:
        file.seek(at)
        file.write(b"rubbish")
    with closing(SearchIndex(path.parent, b"key")) as index:
        with pytest.raises(DatabaseError), index.reading() as db:
            db.exec_driver_sql("SELECT * FROM takings")
        assert index.is_damaged


def test_a_reader_sees_one_moment_whatever_the_writer_does(index, place):
    advance(index, 7)
    with index.reading():
        writer = threading.Thread(target=advance, args=(index, 8))
        writer.start()
        writer.join()
        assert index.as_of_ns == 7
    assert index.as_of_ns == 8


def test_a_reader_of_a_file_keeps_its_snapshot_through_a_rebuild(path):
    with closing(SearchIndex(path.parent, b"key")) as index:
        with index.reading():
            rebuilder = threading.Thread(target=lambda: (index.rebuild(), advance(index, 3)))
            rebuilder.start()
            rebuilder.join()
            assert index.as_of_ns == 7
        assert as_of_ns(path.parent) == 3


def test_a_query_that_takes_too_long_is_refused(index):
    endless = "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n) SELECT count(*) FROM n"
    with pytest.raises(RefusedError, match="timed out"), index.reading(0.01) as db:
        db.exec_driver_sql(endless)


def test_without_a_place_there_is_no_index():
    with (
        closing(SearchIndex(None, b"key")) as index,
        pytest.raises(RefusedError, match="Search is not available"),
        index.reading(),
    ):
        pass


def test_only_the_console_with_the_lease_writes_until_it_releases_it(two):
    first, second = two
    assert (first.take_lease(), second.take_lease()) == (True, False)
    for write in (lambda: advance(second, 1), second.rebuild):
        with pytest.raises(LeaseLostError):
            write()
    first.release_lease()
    assert (second.take_lease(), first.take_lease()) == (True, False)


def test_a_console_that_stalls_in_a_transaction_is_fenced_off(two, monkeypatch):
    def stall():
        with first.writing() as db:
            db.execute(cursor.update().values(as_of_ns=1))
            monkeypatch.setattr(search_index, "INDEX_LEASE_S", -1)
            assert second.take_lease()
            advance(second, 2)

    first, second = two
    assert first.take_lease()
    with pytest.raises(DBAPIError):
        stall()
    with pytest.raises(LeaseLostError):
        advance(first, 3)
    assert first.as_of_ns == 2


def test_a_place_in_a_log_that_is_restored_in_2056_fits_64_bits():
    position = Generation(2_740_000_000).position
    assert position_and_offset(place_of(position, 70_000)) == (position, 70_000)
    assert place_of(position, 0) < 1 << 63


@pytest.mark.parametrize("is_rebuilt", [False, True])
def test_all_writes_to_a_file_share_one_connection_and_so_one_page_cache(tmp_path, is_rebuilt):
    def connection_of_a_write():
        with index.writing() as db:
            return db.connection.dbapi_connection

    with closing(SearchIndex(tmp_path, bytes(32))) as index, ThreadPoolExecutor(1) as thread:
        if is_rebuilt:
            index.rebuild()
        first = connection_of_a_write()
        assert connection_of_a_write() is first
        with index.reading():
            assert thread.submit(connection_of_a_write).result() is first
    assert [one.name for one in tmp_path.iterdir()] == ["index.sqlite"]  # The last connection removes SQLite's log.
