"""Defines the format of the PIN key file, which commands write and nodes read.

Until the first key rotation, the file holds the raw bytes of one key. After that it is text: a heading with the format
version, each key in hexadecimal (oldest first), and a checksum that detects a truncated file.
Version 2 holds keys that are wrapped by an HSM (wrapped_key_file.py).
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Sequence

from kibubu_shared.process.wrapped_key_file import KeyKind, wrapped_in

KEY_BYTES_MIN = 32
KEYS_MAX = 32  # a wrong PIN is checked against every key
PIN_KEY_METRIC = "kibubu_pin_key_info"
_NAME, _VERSION = b"kibubu pin keys ", b"1"
# No other message that is signed with the key starts with this text. Four bytes are enough to distinguish keys, and too
# few to reveal a 32-byte key.
_TEXT, _FINGERPRINT_BYTES = b"kibubu: fingerprint of the key", 4


def fingerprint_of(key: bytes) -> str:
    return hmac.digest(key, _TEXT, "sha256")[:_FINGERPRINT_BYTES].hex()


def content_of(keys: Sequence[bytes], name: bytes = _NAME) -> bytes:
    """Return the content of a key file for these keys. Raise ValueError if there are too many."""
    if len(keys) > KEYS_MAX:
        raise ValueError(f"holds at most {KEYS_MAX} keys")
    lines = b"\n".join([name + _VERSION, *(key.hex().encode() for key in keys)])
    return b"%b\nsha256 %b\n" % (lines, hashlib.sha256(lines).hexdigest().encode())


def keys_in(content: bytes) -> tuple[bytes, ...]:
    """Parse a key file and return its keys, oldest first.

    Raise ValueError, which never shows a key, if it is invalid.
    """
    keys = listed_keys(content, _NAME) if content.startswith(_NAME) else (content,)
    if (shortest := min(map(len, keys), default=0)) < KEY_BYTES_MIN:
        raise ValueError(f"has {shortest} bytes, at least {KEY_BYTES_MIN} are needed")
    return keys


def fingerprints_in(content: bytes) -> tuple[str, ...]:
    """Return the fingerprints of the keys in a plain or wrapped file. Raise ValueError if it is invalid."""
    wrapped = wrapped_in(content, KeyKind.PIN)
    return wrapped.fingerprints if wrapped else tuple(map(fingerprint_of, keys_in(content)))


def listed_keys(content: bytes, name: bytes) -> tuple[bytes, ...]:
    """Parse the text form of a key file whose heading begins with `name`. Raise ValueError if it is invalid."""
    heading, *lines = content.splitlines()
    if heading != name + _VERSION:
        raise ValueError("has a format version that this release does not support")
    try:
        keys = tuple(bytes.fromhex(line.decode()) for line in lines[:-1])
    except ValueError:
        keys = ()
    if content_of(keys, name).splitlines()[1:] != lines:
        raise ValueError("is damaged or truncated")
    return keys
