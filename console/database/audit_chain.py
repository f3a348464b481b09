"""This module defines the hash chain of the audit log. Stored hashes depend on it, so it must never change."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from typing import Any

FIELDS = ("number", "time_ns", "person", "role", "action", "subject", "detail", "outcome")


def hash_of(previous: bytes, entry: Mapping[Any, Any]) -> bytes:
    """Return an entry's hash, which covers the previous entry's hash. For the first entry, `previous` is empty."""
    content = json.dumps([entry[name] for name in FIELDS], separators=(",", ":"))
    return hashlib.sha256(previous + content.encode()).digest()
