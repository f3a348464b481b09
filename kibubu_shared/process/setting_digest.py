"""Computes the digest by which a node reports one of its settings."""

from __future__ import annotations

import hashlib


def setting_digest(value: object) -> str:
    return hashlib.blake2b(repr(value).encode(), digest_size=4).hexdigest()
