"""Encodes the ledger data that is neither a batch nor an account row.

That is handles, profiles, command outcomes, documents and ended pending transfers. Each is a key and a value in one of
the databases that ledger_db.py lists.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from json.encoder import encode_basestring_ascii as _quoted

import msgspec

from node.ledger.history import CommandOutcome, Profile, Reservation, StoredCommand
from node.ledger.statuses import CommandStatus
from node.storage.books import documents
from node.storage.books.memtable import Memtable

_REQUEST = struct.Struct("<16sHxxxxxxQQq")
_NUMBER = struct.Struct(">Q")
_RESERVATION = struct.Struct("<QQqq")  # the fields of history.Reservation


def number_key(number: int) -> bytes:
    return _NUMBER.pack(number)


def handle_key(ledger: int, key: str, value: str) -> bytes:
    return f"{ledger}|{key}|{value}".encode()


def fact_items(memtable: Memtable) -> Iterator[tuple[str, list[tuple[bytes, bytes]]]]:
    """Yield each database's name with its new (key, value) pairs in key order, except transfers and account rows."""
    yield "handles", sorted((handle_key(*handle), number_key(n)) for handle, n in memtable.handles.items() if n)
    yield "profiles", sorted((number_key(n), _profile_value(profile)) for n, profile in memtable.profiles.items())
    yield "requests", _request_items(memtable.requests)
    yield "documents", documents.items(memtable.documents.values())
    yield "ended", sorted((number_key(ref), _ended_value(memtable, ref)) for ref in memtable.ended)


def remembered_in(value: bytes) -> StoredCommand:
    content_hash, status, number, position, timestamp_ns = _REQUEST.unpack(value)
    return StoredCommand(content_hash, CommandOutcome(CommandStatus(status), number, position, timestamp_ns))


def reservation_in(value: bytes) -> Reservation | None:
    """Return what an ended pending transfer had reserved, or None if an older format did not store that."""
    return Reservation(*_RESERVATION.unpack(value[1:])) if len(value) > 1 else None


def profile_in(value: bytes) -> Profile:
    name, handles, *language = msgspec.json.decode(value)
    return Profile(name, tuple(map(tuple, handles)), *language)


def _profile_value(profile: Profile) -> bytes:
    """Encode a profile as `json.dumps([name, handles, language])` would, but faster. An empty language is omitted."""
    handles = ", ".join([f"[{_quoted(key)}, {_quoted(value)}]" for key, value in profile.handles])
    language = f", {_quoted(profile.language)}" if profile.language else ""
    return f"[{_quoted(profile.name)}, [{handles}]{language}]".encode()


def _ended_value(memtable: Memtable, reference: int) -> bytes:
    return bytes([memtable.ended[reference]]) + _RESERVATION.pack(*memtable.released[reference])


def _request_items(requests: dict[bytes, StoredCommand]) -> list[tuple[bytes, bytes]]:
    items, pack = [], _REQUEST.pack
    for request_id in sorted(requests):
        one = requests[request_id]
        first = one.outcome
        value = pack(one.content_hash, first.status, first.account_number, first.position, first.timestamp_ns)
        items.append((request_id, value))
    return items
