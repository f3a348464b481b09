"""This module finds accounts by the words of their names, with SQLite's FTS5 or PostgreSQL's text search.

The databases receive only the words' tokens (see name_key.py).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import sqlalchemy as sa

from console.database.engine import is_postgres
from console.index.name_key import FIRST_DIGITS, KEYS, LETTER_DIGITS, PREFIX_LETTERS_MIN, NameKey
from console.index.names import words_of

_BEYOND_ALL = (1 << 63) - 1
_NEWEST = 50_000  # how many names PostgreSQL reads in order before it uses its inverted index
_IN_NEWEST = sa.text(f"""
    SELECT number FROM (SELECT * FROM names WHERE number < :before ORDER BY number DESC LIMIT {_NEWEST}) newest
    WHERE words @@ CAST(:query AS tsquery) ORDER BY number DESC LIMIT :count
""")
_IN_ALL = sa.text("""
    WITH found AS MATERIALIZED (SELECT number FROM names WHERE words @@ CAST(:query AS tsquery))
    SELECT number FROM found WHERE number < :before ORDER BY number DESC LIMIT :count
""")
_IN_SQLITE = sa.text(
    "SELECT rowid FROM names WHERE names MATCH :query AND rowid < :before ORDER BY rowid DESC LIMIT :count"
)
SQLITE_TABLES = sa.table("names_data"), sa.table("names_idx")  # where FTS5 stores the words
POSTGRES_INDEX = "CREATE INDEX names_by_word ON names USING gin (words)"


def create(db: sa.Connection) -> None:
    if is_postgres(db):
        db.exec_driver_sql("CREATE TABLE names (number bigint PRIMARY KEY, words tsvector)")
        db.exec_driver_sql(POSTGRES_INDEX)
    else:
        prefixes = f"{FIRST_DIGITS} {FIRST_DIGITS + LETTER_DIGITS}"
        options = f"content='', detail=none, columnsize=0, prefix='{prefixes}', tokenize=ascii"
        db.exec_driver_sql(f"CREATE VIRTUAL TABLE names USING fts5(name, {options})")


def add(db: sa.Connection, names: Mapping[int, str]) -> None:
    if is_postgres(db):
        _for_each(db, "INSERT INTO names VALUES (:number, array_to_tsvector(string_to_array(:words, ' ')))", names)
    else:
        _for_each(db, "INSERT INTO names (rowid, name) VALUES (:number, :words)", names)


def remove(db: sa.Connection, names: Mapping[int, str]) -> None:
    """Remove names. SQLite's table stores no content, so a deletion must supply the names that were added."""
    if is_postgres(db):
        _for_each(db, "DELETE FROM names WHERE number = :number", names)
    else:
        _for_each(db, "INSERT INTO names (names, rowid, name) VALUES ('delete', :number, :words)", names)


def drop_removed_words(db: sa.Connection) -> None:
    """Merge SQLite's segments, in which a removed word otherwise stays beside the record of its removal."""
    if not is_postgres(db):
        db.exec_driver_sql("INSERT INTO names (names) VALUES ('optimize')")


def tokens_of(key: NameKey, name: str) -> str:
    return " ".join(map(key.token, words_of(name)))


def _for_each(db: sa.Connection, statement: str, names: Mapping[int, str]) -> None:
    key = KEYS[db.dialect]
    if rows := [{"number": number, "words": tokens_of(key, name)} for number, name in names.items()]:
        db.execute(sa.text(statement), rows)


def find(db: sa.Connection, words: Sequence[str], count: int, before: int) -> Sequence[int]:
    """Return the newest accounts whose names have all these words or, failing that, words that begin so.

    The words come from `words_of`. Unless `before` is 0, only lower account numbers are returned.
    """
    found = _find(db, words, count, before or _BEYOND_ALL, as_prefixes=False)
    if found or (before and _find(db, words, 1, _BEYOND_ALL, as_prefixes=False)):
        return found
    return _find(db, words, count, before or _BEYOND_ALL, as_prefixes=True)


def _find(db: sa.Connection, words: Sequence[str], count: int, before: int, *, as_prefixes: bool) -> Sequence[int]:
    marked = [(KEYS[db.dialect].token(word), as_prefixes and len(word) >= PREFIX_LETTERS_MIN) for word in words]
    if not is_postgres(db):
        query = " ".join(f'"{word}"' + "*" * is_prefix for word, is_prefix in marked)
        return db.scalars(_IN_SQLITE, {"query": query, "count": count, "before": before}).all()
    # The inverted index returns all matches, in no order, which is slow for a common name.
    wanted = {
        "query": " & ".join(f"'{word}'" + ":*" * is_prefix for word, is_prefix in marked),
        "count": count,
        "before": before,
    }
    found = db.scalars(_IN_NEWEST, wanted).all()
    return found if len(found) == count else db.scalars(_IN_ALL, wanted).all()
