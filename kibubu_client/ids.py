"""Generates 128-bit IDs that increase with time, so that inserts into the ledger's ID index are mostly appends.

The layout is that of a ULID: 48 bits of Unix milliseconds, then 80 random bits.
"""

from __future__ import annotations

import secrets
import time


def new_id() -> int:
    return time.time_ns() // 1_000_000 << 80 | secrets.randbits(80)


def id_bytes(number: int) -> bytes:
    """Encode an ID as protobuf messages carry it: 16 bytes, big-endian."""
    return number.to_bytes(16, "big")
