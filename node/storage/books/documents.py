"""Stores documents in LMDB, keyed by kind, key and descending version.

The newest version of each document therefore comes first. A kind's current documents are read in key order by seeking
from one key to the next.

An archived version keeps a digest in place of its body, by which the body is found in the entry that wrote it.

Ranges of absent keys are cached, so that looking up a new key rarely needs a transaction. Every command is looked up
before it is applied, and nearly all are new. Keys that increase with time, such as the request IDs of one write or the
numbers of a business's callbacks, fall into the same gap between two stored keys.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Any

from blake3 import blake3
from kibubu.raft.v1 import raft_pb2

from node.ledger.history import BrokenHistoryError, Document
from node.storage.batch_codec import commands_span
from node.storage.disk.checksums import verified_value

GAPS_MAX = 1_024
_BEHIND_ALL = b"\xff" * 512  # greater than any LMDB key

_VALUE = struct.Struct("<QqH")  # position, timestamp_ns, length of the author
_VERSION_MAX = (1 << 64) - 1
_VERSION_BYTES, _DIGEST_BYTES = 8, 16
_ARCHIVED = 0x8000  # a flag in the author's length

Versions = dict[str, list[Document]]  # of one kind, by key, oldest first
Writes = dict[tuple[str, str], list[bytes]]  # the bodies that one entry's commands write, by kind and key


class Gaps:
    """A thread-safe cache of the last gap that was found in each family of keys.

    Gaps are valid only until the next checkpoint, which replaces this object after it commits and before its memtable
    is dropped. A reader must therefore search the memtables first, then fetch this object, and only then begin a
    transaction.
    """

    def __init__(self, environment: Any) -> None:
        self._environment = environment
        self._gaps: dict[str, tuple[bytes, bytes]] = {}

    def first_with(self, database: Any, family: str, prefix: bytes, last: bytes = b"") -> tuple[bytes, bytes] | None:
        """Return the first stored key with this prefix, or between it and `last`, and its value, or None.

        Each family belongs to one database.
        """
        gap = self._gaps.get(family)
        if gap is not None and gap[0] <= prefix < gap[1] and last < gap[1] and not gap[1].startswith(prefix):
            return None
        with self._environment.begin() as txn:
            cursor = txn.cursor(database)
            following = cursor.key() if cursor.set_range(prefix) else b""
            if following and (following.startswith(prefix) or following <= last):
                return following, cursor.value()
        if len(self._gaps) >= GAPS_MAX:
            self._gaps.clear()
        self._gaps[family] = prefix, following or _BEHIND_ALL
        return None


class ArchivedDocument(Document, frozen=True, gc=False):
    """A version whose `body` is only a digest."""

    def completed_from(self, writes: Writes) -> Document:
        for body in writes.get((self.kind, self.key), ()):
            if _digest(body) == self.body:
                return Document(self.kind, self.key, self.version, body, self.author, self.position, self.timestamp_ns)
        raise BrokenHistoryError(f"document {self.kind} {self.key} {self.version} is not in entry {self.position}")


def writes_in(stored_batch: bytes) -> Writes:
    """Return the writes of a stored batch, including refused ones."""
    writes: Writes = {}
    for command in raft_pb2.Commands.FromString(bytes(stored_batch[slice(*commands_span(stored_batch))])).commands:
        put, many = command.put_document, command.put_documents
        writes.setdefault((put.kind, put.key), []).append(put.body)
        for key, body in zip(many.keys, many.bodies, strict=False):
            writes.setdefault((many.kind, key), []).append(body)
    return writes


def archived_form(value: bytes) -> bytes:
    """Return a value of `document_items` with a digest in place of the body."""
    position, timestamp_ns, author_bytes = _VALUE.unpack_from(value)
    head, body_at = _VALUE.pack(position, timestamp_ns, author_bytes | _ARCHIVED), _VALUE.size + author_bytes
    return head + value[_VALUE.size : body_at] + _digest(value[body_at:])


def _digest(body: bytes) -> bytes:
    return blake3(body).digest(_DIGEST_BYTES)


def _of_key(kind: str, key: str) -> bytes:
    return f"{kind}\0{key}\0".encode()


def document_items(kind: str, of_kind: Versions) -> list[tuple[bytes, bytes]]:
    """Encode these versions as (key, value) pairs in key order."""
    items = []
    for key in sorted(of_kind):
        prefix = _of_key(kind, key)
        for one in reversed(of_kind[key]):
            stored_key = prefix + (_VERSION_MAX - one.version).to_bytes(_VERSION_BYTES)
            items.append((stored_key, _head(one.position, one.timestamp_ns, one.author) + one.body))
    return items


@lru_cache(maxsize=256)  # An entry writes many documents.
def _head(position: int, timestamp_ns: int, author: str) -> bytes:
    return _VALUE.pack(position, timestamp_ns, len(encoded := author.encode())) + encoded


def _document(kind: str, name: str, key: bytes, stored: bytes) -> Document:
    value = bytes(verified_value("documents", key, stored))
    version = _VERSION_MAX - int.from_bytes(key[-_VERSION_BYTES:], "big")
    position, timestamp_ns, author_bytes = _VALUE.unpack_from(value)
    body_at = _VALUE.size + (author_bytes & ~_ARCHIVED)
    form = ArchivedDocument if author_bytes & _ARCHIVED else Document
    if len(value) < body_at:
        raise BrokenHistoryError(f"document {kind} {name} {version} is truncated: it is stored in {len(value)} bytes")
    return form(kind, name, version, value[body_at:], value[_VALUE.size : body_at].decode(), position, timestamp_ns)


def newest(gaps: Gaps, database: Any, kind: str, key: str) -> Document | None:
    """Return a document's current version, or None. This must be fast, because it precedes every document write."""
    found = gaps.first_with(database, f"{kind}/{key.rpartition('/')[0]}", _of_key(kind, key))
    return _document(kind, key, *found) if found is not None else None


def newest_versions(txn: Any, database: Any, kind: str, keys: Iterable[str]) -> dict[str, int]:
    """Return the current version of each of these documents that exists. New keys in one gap share a seek."""
    numbers, found = {}, b""
    with txn.cursor(database) as cursor:
        for key in sorted(keys):
            if found < (prefix := _of_key(kind, key)):
                found = cursor.key() if cursor.set_range(prefix) else _BEHIND_ALL
            if found.startswith(prefix):
                verified_value("documents", found, cursor.value())
                numbers[key] = _VERSION_MAX - int.from_bytes(found[-_VERSION_BYTES:])
    return numbers


def newest_bodies(txn: Any, database: Any, kind: str, keys: Iterable[str]) -> Iterator[bytes | Document | None]:
    """Yield the current body of each of these documents, or its `ArchivedDocument`, or None."""
    with txn.cursor(database) as cursor:
        for key in keys:
            if cursor.set_range(prefix := _of_key(kind, key)) and (found := cursor.key()).startswith(prefix):
                value = verified_value("documents", found, cursor.value())
                if (author_bytes := _VALUE.unpack_from(value)[2]) & _ARCHIVED:
                    yield _document(kind, key, found, cursor.value())
                else:
                    yield bytes(value[_VALUE.size + author_bytes :])
            else:
                yield None


def versions(txn: Any, database: Any, kind: str, key: str, before_version: int = 0) -> Iterator[Document]:
    """Yield a document's versions below `before_version`, newest first. With 0, yield all of them."""
    prefix = _of_key(kind, key)
    start = prefix + (_VERSION_MAX - before_version + 1).to_bytes(_VERSION_BYTES, "big") if before_version else prefix
    with txn.cursor(database) as cursor:
        found = cursor.set_range(start)
        while found and bytes(cursor.key()).startswith(prefix):
            yield _document(kind, key, cursor.key(), cursor.value())
            found = cursor.next()


def in_force_before(txn: Any, database: Any, kind: str, key: str, position: int) -> Document | None:
    """Return the newest version written before `position`. This is a binary search, because there may be millions."""
    newest = next(versions(txn, database, kind, key), None)
    if newest is None or newest.position < position:
        return newest
    found, low, high = None, 1, newest.version - 1
    while low <= high:
        middle = (low + high) // 2
        version = next(versions(txn, database, kind, key, middle + 1), None)
        if version is not None and version.position < position:
            found, low = version, middle + 1
        else:
            high = middle - 1
    return found


def newest_of(txn: Any, database: Any, kind: str, after_key: str) -> Iterator[Document]:
    """Yield the current version of each document of a kind, in key order, after `after_key` ("" for all)."""
    with txn.cursor(database) as cursor:
        start = f"{kind}\0{after_key}\1" if after_key else f"{kind}\0"
        while cursor.set_range(start.encode()) and cursor.key().startswith(f"{kind}\0".encode()):
            key = cursor.key().split(b"\0")[1].decode(errors="replace")  # the checksum detects a damaged key
            yield _document(kind, key, cursor.key(), cursor.value())
            start = f"{kind}\0{key}\1"
