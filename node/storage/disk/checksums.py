"""Adds and verifies the checksum that every stored value carries, over its key and its content.

LMDB has no checksums. A flipped bit must be detected when the value is read, or earlier by the scrubber (see scrub.py).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from zlib_ng.zlib_ng import crc32

from node.ledger.history import BrokenHistoryError

CHECKSUM_BYTES = 4
_RESIDUE = 0x2144DF1C  # the CRC-32 of any bytes that end with their own CRC-32


class DamagedDataError(BrokenHistoryError):
    """Stored bytes differ from what was written. The node must stop and be rebuilt from its peers."""


def add_checksum(key: bytes, value: bytes) -> bytes:
    return value + crc32(value, crc32(key)).to_bytes(CHECKSUM_BYTES, "little")


def with_checksums(items: Iterable[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    """Do `add_checksum` for each key and value."""
    return ((key, value + crc32(value, crc32(key)).to_bytes(CHECKSUM_BYTES, "little")) for key, value in items)


def verified_value(db: str, key: Any, stored: Any) -> Any:
    """Verify a stored value's checksum and return the value without it. Raise DamagedDataError if it is wrong."""
    if len(stored) < CHECKSUM_BYTES or crc32(stored, crc32(key)) != _RESIDUE:
        raise DamagedDataError(f"{db} {bytes(key).hex()} does not match its checksum")
    return stored[:-CHECKSUM_BYTES]
