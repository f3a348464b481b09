"""The `console.sqlite` that release 0.2.0 wrote, with a row added to each table."""

import sqlite3
import tarfile
from contextlib import closing
from functools import cache
from pathlib import Path

_ROWS = """
INSERT INTO factors VALUES ('wanjiru', 'hash', x'01', x'02', 7, 'https://provider 1');
INSERT INTO passkeys VALUES (x'03', 'wanjiru', x'04', 5);
INSERT INTO trail VALUES (NULL, 1700000000000000000, 'wanjiru', 'finance', 'settled', '/trust', 'ok');
INSERT INTO trail VALUES (NULL, 1700000000000000001, 'wanjiru', 'finance', 'looked', '/accounts/7', 'Adébáyọ̀');
INSERT INTO bank_accounts VALUES ('KES', '0100', '2026-01-01', '2026-01-31', 0, 5000000000);
INSERT INTO bank_statements VALUES (x'05', 'KES', '0100', 1700000000000000000, 'wanjiru');
INSERT INTO bank_lines VALUES (1, 'KES', '0100', '2026-01-05', 4000000000, '00123', 'Deposit', 1, 0);
INSERT INTO bank_lines VALUES (2, 'KES', '0100', '2026-01-06', 1000000000, 'FT2', 'Deposit', NULL, 1);
INSERT INTO settlements VALUES (1, 'KES', 1700000000000000000, 'wanjiru', 'ok', 0);
INSERT INTO settled_issues VALUES ('ab', 1, 4000000000);
"""


@cache
def _content():
    with tarfile.open(Path(__file__).parents[2] / "released" / "0.2.0" / "data.tar.xz") as archive:
        return next(archive.extractfile(one).read() for one in archive if one.name.endswith("/console.sqlite"))


def released_file(folder):
    """Write the file into the folder, and return the rows of each table."""
    (folder / "console.sqlite").write_bytes(_content())
    with closing(sqlite3.connect(folder / "console.sqlite")) as db:
        db.executescript(_ROWS)
        names = db.execute("SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite%'").fetchall()
        return {name: db.execute(f"SELECT * FROM {name}").fetchall() for (name,) in names}
