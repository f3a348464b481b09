"""This module defines the hash chain of the audit log. Stored hashes depend on it, so it must never change."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from typing import Any

FIELDS = ("number", "time_ns", "person", "role", "action", "subject", "detail", "outcome")
ERASABLE = "\x7f"  # begins a `detail` that is only the hash of a text in the table trail_details
ANYBODY = 0  # the account of a text that may name anybody, such as a search that found nothing
SALT_BYTES = 16


def erasable_detail(salt: bytes, text: str) -> str:
    """Return what the chain holds in place of a text. Without the salt, it confirms no guess about the text."""
    return ERASABLE + hashlib.sha256(salt + text.encode()).hexdigest()


def hash_of(previous: bytes, entry: Mapping[Any, Any]) -> bytes:
    """Return an entry's hash, which covers the previous entry's hash. For the first entry, `previous` is empty."""
    content = json.dumps([entry[name] for name in FIELDS], separators=(",", ":"))
    return hashlib.sha256(previous + content.encode()).digest()
