from contextlib import closing

import pytest
from sqlalchemy.exc import DatabaseError

from console.database.engine import UnusableDatabaseError
from console.records import Records


def test_the_secret_is_kept_and_only_the_owner_reads_it(tmp_path):
    with closing(Records(tmp_path)) as first:
        assert {path.stat().st_mode & 0o077 for path in tmp_path.iterdir()} == {0}
    with closing(Records(tmp_path)) as again, closing(Records(None)) as other:
        assert first.secret == again.secret != other.secret


def test_a_later_release_s_file_is_refused(tmp_path):
    with closing(Records(tmp_path)) as records, records.transaction() as db:
        db.exec_driver_sql("PRAGMA user_version = 99")
    with pytest.raises(UnusableDatabaseError, match="later release"):
        Records(tmp_path)


def test_a_damaged_file_is_left_as_it_is(tmp_path):
    (path := tmp_path / "console.sqlite").write_bytes(b"damaged " * 100)
    with pytest.raises(DatabaseError):
        Records(tmp_path)
    assert path.read_bytes() == b"damaged " * 100
