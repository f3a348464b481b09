"""Defines the format of the master key file, which commands write and nodes read: the key's 32 raw bytes.

The master key encrypts the keys that protect each customer's personal data. It is in no backup. The file may
instead be wrapped by an HSM (wrapped_key_file.py).
"""

from __future__ import annotations

from kibubu_process.pin_key_file import fingerprint_of
from kibubu_process.wrapped_key_file import KeyKind, wrapped_in

MASTER_KEY_BYTES = 32
MASTER_KEY_METRIC = "kibubu_master_key_info"
MASTER_KEY_SETTING = "master_key_file"


def master_key_in(content: bytes) -> bytes:
    """Return the key in a master key file. Raise ValueError, which never shows the key, if the file is invalid."""
    if len(content) != MASTER_KEY_BYTES:
        raise ValueError(f"has {len(content)} bytes, but a master key has exactly {MASTER_KEY_BYTES}")
    return content


def master_fingerprint_in(content: bytes) -> str:
    """Return the fingerprint of the key in a plain or wrapped file. Raise ValueError if the file is invalid."""
    wrapped = wrapped_in(content, KeyKind.MASTER)
    return wrapped.fingerprints[0] if wrapped else fingerprint_of(master_key_in(content))
