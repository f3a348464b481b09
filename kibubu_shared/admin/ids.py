"""Creates 128-bit IDs.

IDs for live traffic are time-ordered, so that inserts into the ledger's ID index are nearly sequential. IDs for demo
data are fixed, so that seeding twice changes nothing.
"""

from __future__ import annotations

import hashlib
import secrets
import time

ID_BYTES = 16
RANDOM_BITS = 80


def new_id() -> bytes:
    """Return a new ULID as bytes: 48 bits of Unix milliseconds and 80 random bits."""
    milliseconds = time.time_ns() // 1_000_000
    return (milliseconds << RANDOM_BITS | secrets.randbits(RANDOM_BITS)).to_bytes(ID_BYTES, "big")


def fixed_id(name: str) -> bytes:
    """Return an ID derived from the name. It sorts before all time-ordered IDs."""
    return b"\x00\x00\x00\x00\x00\x01" + hashlib.sha256(f"kibubu {name}".encode()).digest()[:10]


def counted_id(number: int) -> bytes:
    """Return an ID derived from the number and increasing with it, so that bulk data is appended to the ID index."""
    return b"\x00\x00\x00\x00\x00\x02" + number.to_bytes(10, "big")


def id_of(text: str) -> bytes:
    """Parse an ID of 32 hexadecimal digits. Raises ValueError for anything else."""
    try:
        raw = bytes.fromhex(text)
    except ValueError:
        raw = b""
    if len(raw) != ID_BYTES:
        raise ValueError(f"must be 32 hexadecimal digits, is {text[:40]!r}")
    return raw
