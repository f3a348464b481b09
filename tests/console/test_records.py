import sqlite3
from contextlib import closing

import pytest

from console.records import Records


def test_the_secret_is_kept_and_only_the_owner_reads_it(tmp_path):
    with closing(Records(tmp_path)) as first:
        assert {path.stat().st_mode & 0o077 for path in tmp_path.iterdir()} == {0}
    with closing(Records(tmp_path)) as again, closing(Records(None)) as other:
        assert first.secret == again.secret != other.secret


def test_an_inner_transaction_is_undone_with_the_outer_one():
    def fail():
        with records.open():
            with records.open() as db:
                db.execute("INSERT INTO settled_issues VALUES ('i', 1, 5)")
            raise KeyError

    with closing(Records(None)) as records:
        with pytest.raises(KeyError):
            fail()
        with records.open() as db:
            assert db.execute("SELECT * FROM settled_issues").fetchall() == []


def test_a_later_release_s_file_is_refused(tmp_path):
    with closing(Records(tmp_path)) as records, records.open() as db:
        db.execute("PRAGMA user_version = 99")
    with pytest.raises(sqlite3.DatabaseError, match="later release"):
        Records(tmp_path)


def test_a_damaged_file_is_left_as_it_is(tmp_path):
    (path := tmp_path / "console.sqlite").write_bytes(b"damaged " * 100)
    with pytest.raises(sqlite3.DatabaseError):
        Records(tmp_path)
    assert path.read_bytes() == b"damaged " * 100
