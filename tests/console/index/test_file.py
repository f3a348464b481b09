import sqlite3
from contextlib import closing

import pytest

from console.errors import RefusedError
from console.index.file import FORMAT, IndexFile, place_of, position_and_offset
from node.ledger.generation import Generation


@pytest.fixture
def path(tmp_path):
    """Of an index that has come as far as 7."""
    with closing(IndexFile(tmp_path)) as index, index.writing() as db:
        db.execute("UPDATE cursor SET as_of_ns = 7")
    return index.path


def as_of_ns(path):
    with closing(IndexFile(path.parent)) as index, index.reading() as db:
        assert db.execute("SELECT as_of_ns FROM cursor").fetchone()[0] == index.as_of_ns
        return index.as_of_ns


def test_it_goes_on_where_it_was(path):
    assert as_of_ns(path) == 7


@pytest.mark.parametrize("damage", [lambda content: b"rubbish" + content, lambda content: content[:5_000]])
def test_a_damaged_file_is_begun_anew(path, damage):
    path.write_bytes(damage(path.read_bytes()))
    assert as_of_ns(path) == 0


def test_another_format_is_begun_anew(path):
    with closing(sqlite3.connect(path)) as db:
        db.execute(f"PRAGMA user_version = {FORMAT + 1}")
    assert as_of_ns(path) == 0


def test_a_file_that_another_program_has_locked_is_left_alone(path, monkeypatch):
    connect = sqlite3.connect
    monkeypatch.setattr(sqlite3, "connect", lambda *args, **options: connect(*args, timeout=0, **options))
    with closing(sqlite3.connect(path)) as db:
        db.executescript("PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE")
        with pytest.raises(sqlite3.OperationalError, match="locked"):
            IndexFile(path.parent)
    assert as_of_ns(path) == 7


def test_damage_that_only_a_reader_meets_has_it_begun_anew(path):
    with closing(sqlite3.connect(path)) as db:
        asked = "SELECT (rootpage - 1) * page_size FROM sqlite_schema, pragma_page_size WHERE name = 'takings'"
        (at,) = db.execute(asked).fetchone()
    with path.open("r+b") as file:
        file.seek(at)
        file.write(b"rubbish")
    with closing(IndexFile(path.parent)) as index:
        with pytest.raises(sqlite3.DatabaseError), index.reading() as db:
            db.execute("SELECT * FROM takings")
        assert index.needs_rebuild


def test_a_reader_sees_one_moment_whatever_the_writer_does(path):
    with closing(IndexFile(path.parent)) as index, index.reading() as db:
        with index.writing() as written:
            written.execute("UPDATE cursor SET as_of_ns = 8")
        index.rebuild()
        assert (db.execute("SELECT as_of_ns FROM cursor").fetchone()[0], index.as_of_ns) == (7, 0)


def test_a_question_that_takes_too_long_is_refused(path):
    endless = "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n) SELECT count(*) FROM n"
    with (
        closing(IndexFile(path.parent)) as index,
        pytest.raises(RefusedError, match="timed out"),
        index.reading(0) as db,
    ):
        db.execute(endless)


def test_without_a_folder_there_is_no_index():
    with (
        closing(IndexFile(None)) as index,
        pytest.raises(RefusedError, match="Search is not available"),
        index.reading(),
    ):
        pass


def test_a_place_in_a_log_that_is_restored_in_2056_fits_sqlite():
    position = Generation(2_740_000_000).position
    assert position_and_offset(place_of(position, 70_000)) == (position, 70_000)
    assert place_of(position, 0) < 1 << 63
