"""Carries and stores the customer keys, which must stay outside the hash chain so that they can be destroyed.

A new key travels through Raft in an envelope around the log entry that first uses it. Each node removes the envelope
before it applies, hashes and stores the entry, and puts the key into the database `customer_keys`:

- key ID (16) -> the key, wrapped by the master key (40). The value is empty once the key is destroyed.
- `ERASED` and a key ID -> the erased account's number and creation time, so that erasures can be listed.

From rules version 5, a second envelope around the first can carry existing keys that a new master key has wrapped.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Mapping
from itertools import islice, takewhile
from typing import Any

from node.ledger.encrypted_text import KEY_ID_BYTES
from node.ledger.entry import MalformedEntryError
from node.ledger.history import Erasure
from node.storage.books.memtable import Memtable
from node.storage.disk.checksums import verified_value

NAME = "customer_keys"
ERASED = b"erased/"
_NEW, _REWRAPPED = b"KBK1", b"KBR1"  # the envelopes' magic
_HEADER = struct.Struct("<4sI")  # the magic and the number of keys
_KEY = struct.Struct(f"{KEY_ID_BYTES}s40s")
_ACCOUNT = struct.Struct("<Qq")
ENVELOPE_BYTES_PER_KEY = _HEADER.size + _KEY.size  # an upper bound
_Keys = Iterable[tuple[bytes, bytes]]  # key IDs with their wrapped keys


def with_keys(entry: bytes, new_keys: Mapping[bytes, bytes], rewrapped_keys: Mapping[bytes, bytes]) -> bytes:
    """Put a log entry into envelopes with these keys, by ID."""
    return _enclose(_REWRAPPED, _enclose(_NEW, entry, new_keys), rewrapped_keys)


def split_keys(data: bytes) -> tuple[bytes, _Keys, _Keys]:
    """Return a log entry without its envelopes, its new keys and its rewrapped keys."""
    if not data.startswith((_NEW, _REWRAPPED)):
        return data, (), ()
    data, rewrapped_keys = _open(_REWRAPPED, data)
    return *_open(_NEW, data), rewrapped_keys


def _enclose(magic: bytes, entry: bytes, wrapped_keys: Mapping[bytes, bytes]) -> bytes:
    if not wrapped_keys:
        return entry
    keys = (_KEY.pack(*item) for item in wrapped_keys.items())
    return b"".join((_HEADER.pack(magic, len(wrapped_keys)), *keys, entry))


def _open(magic: bytes, data: bytes) -> tuple[bytes, _Keys]:
    if not data.startswith(magic):
        return data, ()
    end = _HEADER.size + int.from_bytes(data[len(magic) : _HEADER.size], "little") * _KEY.size
    if len(data) <= end:
        raise MalformedEntryError(f"an envelope of {len(data)} bytes is too short for its keys and an entry")
    return data[end:], _KEY.iter_unpack(data[_HEADER.size : end])


def items(memtable: Memtable) -> list[tuple[bytes, bytes]]:
    """Encode a memtable's keys and erasures as (key, value) pairs in key order."""
    erased = {ERASED + one.key_id: _ACCOUNT.pack(one.account_number, one.created_ns) for one in memtable.erasures}
    return sorted((memtable.customer_keys | erased).items())


def key_ids_in(txn: Any, database: Any, after: bytes, count: int) -> list[bytes]:
    with txn.cursor(database) as cursor:
        later = cursor.iternext(values=False) if cursor.set_range(after + b"\0") else ()
        return list(islice((key for key in later if len(key) == KEY_ID_BYTES), count))


def erasures_in(txn: Any, database: Any) -> list[Erasure]:
    with txn.cursor(database) as cursor:
        listed = takewhile(lambda item: item[0].startswith(ERASED), cursor if cursor.set_range(ERASED) else ())
        return [
            Erasure(key[len(ERASED) :], *_ACCOUNT.unpack(verified_value(NAME, key, value)))
            for key, value in listed
            if len(key) > KEY_ID_BYTES
        ]
