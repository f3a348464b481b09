"""This module encrypts the names in the search index, and finds accounts by the words of their names.

The search uses SQLite's FTS5 or PostgreSQL's text search.

The databases receive only the words' tokens (see NameKey).
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from functools import lru_cache
from hashlib import blake2b
from weakref import WeakKeyDictionary

import sqlalchemy as sa
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from console.database.engine import is_postgres
from kibubu_shared.tables.header import folded

PREFIX_LETTERS_MIN = 3
FIRST_DIGITS, LETTER_DIGITS = 10, 5  # a token's digits for the shortest prefix, and for each further letter
_LETTERS_MAX = 64  # the rest of a word is ignored
_WORDS_CACHED_MAX = 65_536
_NONCE_BYTES = 12
_BEYOND_ALL = (1 << 63) - 1
_BETWEEN_WORDS = re.compile(r"[\s,./&()_\u2010-\u2015-]+")
# Letters of Akan, Ewe, Luganda, Fula and French that have no accent to strip, and that few keyboards have.
_AS_TYPED = str.maketrans({"ɛ": "e", "ɔ": "o", "ŋ": "ng", "ɲ": "ny", "ɖ": "d", "ƒ": "f", "ʋ": "v", "œ": "oe", "ʼ": ""})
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


def words_of(name: str) -> list[str]:
    """Normalise a name for searching: Ng'ang'a becomes nganga, and Adébáyọ̀ becomes adebayo."""
    return [word for part in _BETWEEN_WORDS.split(name) if (word := folded(part).translate(_AS_TYPED))]


class NameKey:
    """The keys that are derived from the index's secret. It is thread-safe.

    A name is encrypted with AES-256-GCM. A word's token consists of a keyed hash (BLAKE2b) of each of its prefixes, so
    the databases' own prefix search works on tokens. Tokens show which words are equal or begin alike.
    """

    def __init__(self, secret: bytes) -> None:
        derived = HKDF(SHA256(), 72, None, b"kibubu search index").derive(secret)
        self._cipher, self._hash = AESGCM(derived[:32]), blake2b(key=derived[32:64], digest_size=8)
        self.fingerprint = derived[64:].hex()
        self.token = lru_cache(_WORDS_CACHED_MAX)(self._token)

    def encrypt(self, name: str) -> bytes:
        nonce = os.urandom(_NONCE_BYTES)
        return nonce + self._cipher.encrypt(nonce, name.encode(), None) if name else b""

    def decrypt(self, stored: bytes) -> str:
        """Return a name. A damaged one is empty until the follower has read its account again."""
        try:
            return self._cipher.decrypt(stored[:_NONCE_BYTES], stored[_NONCE_BYTES:], None).decode() if stored else ""
        except InvalidTag, ValueError:
            return ""

    def _token(self, word: str) -> str:
        hashed = self._hash.copy()
        hashed.update(word[:PREFIX_LETTERS_MIN].encode())
        token = hashed.hexdigest()[:FIRST_DIGITS]
        for letter in word[PREFIX_LETTERS_MIN:_LETTERS_MAX]:
            hashed.update(letter.encode())
            token += hashed.hexdigest()[:LETTER_DIGITS]
        return token


# The key of each open index. Every engine has its own dialect, which is all that a column type learns about it.
KEYS = WeakKeyDictionary[sa.Dialect, NameKey]()


class EncryptedName(sa.TypeDecorator[str]):
    """A name that is stored encrypted. The database can neither compare nor sort it."""

    impl = sa.LargeBinary
    cache_ok = True

    def process_bind_param(self, value: str | None, dialect: sa.Dialect) -> bytes | None:
        return None if value is None else KEYS[dialect].encrypt(value)

    def process_result_value(self, value: bytes | None, dialect: sa.Dialect) -> str | None:
        return None if value is None else KEYS[dialect].decrypt(value)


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
    wanted: dict[str, int | str] = {"count": count, "before": before}
    if not is_postgres(db):
        wanted["query"] = " ".join(f'"{word}"' + "*" * is_prefix for word, is_prefix in marked)
        return db.scalars(_IN_SQLITE, wanted).all()
    # The inverted index returns all matches, in no order, which is slow for a common name.
    wanted["query"] = " & ".join(f"'{word}'" + ":*" * is_prefix for word, is_prefix in marked)
    found = db.scalars(_IN_NEWEST, wanted).all()
    return found if len(found) == count else db.scalars(_IN_ALL, wanted).all()
