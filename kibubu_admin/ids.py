"""128-bit ids: time-ordered for traffic, so that the ledger's id index is nearly appended to; fixed for the demo data,
so that seeding twice changes nothing."""

from __future__ import annotations

import hashlib
import secrets
import time

ID_BYTES = 16
RANDOM_BITS = 80


def new_id() -> bytes:
    """A ULID's bytes: 48 bits of Unix milliseconds, 80 random ones."""
    milliseconds = time.time_ns() // 1_000_000
    return (milliseconds << RANDOM_BITS | secrets.randbits(RANDOM_BITS)).to_bytes(ID_BYTES, "big")


def fixed_id(name: str) -> bytes:
    """Always the same id for the same name, before all ids of real time."""
    return b"\x00\x00\x00\x00\x00\x01" + hashlib.sha256(f"kibubu {name}".encode()).digest()[:10]


def counted_id(number: int) -> bytes:
    """Always the same id for the same number, growing with it: what is made by the million is appended to an index."""
    return b"\x00\x00\x00\x00\x00\x02" + number.to_bytes(10, "big")


def id_of(text: str) -> bytes:
    """What somebody typed. Raises ValueError with the rule."""
    try:
        raw = bytes.fromhex(text)
    except ValueError:
        raw = b""
    if len(raw) != ID_BYTES:
        raise ValueError(f"must be 32 hexadecimal digits, is {text[:40]!r}")
    return raw
