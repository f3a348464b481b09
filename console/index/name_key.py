"""This module encrypts the names in the search index, and turns their words into tokens for searching.

A name is encrypted with AES-256-GCM. A word's token consists of a keyed hash (BLAKE2b) of each of its prefixes, so the
databases' own prefix search works on tokens. Tokens show which words are equal or begin alike.
"""

from __future__ import annotations

import os
from functools import lru_cache
from hashlib import blake2b
from weakref import WeakKeyDictionary

import sqlalchemy as sa
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

PREFIX_LETTERS_MIN = 3
FIRST_DIGITS, LETTER_DIGITS = 10, 5  # a token's digits for the shortest prefix, and for each further letter
_LETTERS_MAX = 64  # the rest of a word is ignored
_WORDS_CACHED_MAX = 65_536
_NONCE_BYTES = 12


class NameKey:
    """The keys that are derived from the index's secret. It is thread-safe."""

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
        except (InvalidTag, ValueError):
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
