"""Defines the format of the master key file, which commands write and nodes read.

The master key encrypts the keys that protect each customer's personal data. It is in no backup. Until the first
rotation, the file holds the key's 32 raw bytes. After that it lists all keys, like the PIN key file. The file may
instead be wrapped by an HSM (wrapped_key_file.py).
"""

from __future__ import annotations

from collections.abc import Sequence

from kibubu_shared.process.pin_key_file import content_of, fingerprint_of, listed_keys
from kibubu_shared.process.wrapped_key_file import KeyKind, wrapped_in

MASTER_KEY_BYTES = 32
MASTER_KEY_METRIC = "kibubu_master_key_info"
MASTER_KEY_SETTING = "master_key_file"
ROTATING_METRIC = "kibubu_master_key_rotating"
_NAME = b"kibubu master key "


def master_content_of(keys: Sequence[bytes]) -> bytes:
    return content_of(keys, _NAME)


def master_keys_in(content: bytes) -> tuple[bytes, ...]:
    """Return a file's keys, oldest first. Raise ValueError, which never shows a key, if the file is invalid."""
    keys = listed_keys(content, _NAME) if content.startswith(_NAME) else (content,)
    for key in keys or (b"",):
        if len(key) != MASTER_KEY_BYTES:
            raise ValueError(f"has {len(key)} bytes, but a master key has exactly {MASTER_KEY_BYTES}")
    return keys


def master_fingerprints_in(content: bytes) -> tuple[str, ...]:
    """Return the fingerprints of the keys in a plain or wrapped file. Raise ValueError if the file is invalid."""
    wrapped = wrapped_in(content, KeyKind.MASTER)
    return wrapped.fingerprints if wrapped else tuple(map(fingerprint_of, master_keys_in(content)))
