"""Defines the formats of the PIN key file and the master key file, which commands write and nodes read.

Until the first key rotation, the file holds the raw bytes of one key. After that it is text: a heading with the format
version, each key in hexadecimal (oldest first), and a checksum that detects a truncated file.

Version 2 holds keys that are wrapped by a hardware security module (HSM). After the heading come the label of the HSM's
wrapping key, one line for each key (oldest first), and the checksum. A key's line has its fingerprint, its length and
the wrapped bytes, so commands can compare keys without the HSM. The heading of PIN keys makes release 0.2.0 refuse the
file.

The master key encrypts the keys that protect each customer's personal data. It is in no backup.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

KEY_BYTES_MIN = 32
KEYS_MAX = 32  # a wrong PIN is checked against every key
PIN_KEY_METRIC = "kibubu_pin_key_info"
_PIN_NAME, _VERSION = b"kibubu pin keys ", b"1"
# No other message that is signed with the key starts with this text. Four bytes are enough to distinguish keys, and too
# few to reveal a 32-byte key.
_TEXT, _FINGERPRINT_BYTES = b"kibubu: fingerprint of the key", 4
MASTER_KEY_BYTES = 32
MASTER_KEY_METRIC = "kibubu_master_key_info"
MASTER_KEY_SETTING = "master_key_file"
ROTATING_METRIC = "kibubu_master_key_rotating"
_MASTER_NAME = b"kibubu master key "


class KeyKind(Enum):
    """What a file holds. The value is the file's heading."""

    PIN = b"kibubu pin keys 2"
    MASTER = b"kibubu master key 2"


@dataclass(frozen=True, slots=True)
class WrappedKey:
    fingerprint: str
    length_bytes: int
    ciphertext: bytes


@dataclass(frozen=True, slots=True)
class WrappedKeys:
    label: str  # The label of the wrapping key in the HSM.
    keys: tuple[WrappedKey, ...]

    @property
    def fingerprints(self) -> tuple[str, ...]:
        return tuple(key.fingerprint for key in self.keys)


def wrapped_content(kind: KeyKind, wrapped: WrappedKeys) -> bytes:
    rows = (f"{key.fingerprint} {key.length_bytes} {key.ciphertext.hex()}".encode() for key in wrapped.keys)
    lines = b"\n".join([kind.value, f"label {wrapped.label}".encode(), *rows])
    return b"%b\nsha256 %b\n" % (lines, hashlib.sha256(lines).hexdigest().encode())


def wrapped_in(content: bytes, kind: KeyKind) -> WrappedKeys | None:
    """Return a file's wrapped keys, or None if it is not a wrapped file. Raise ValueError if it is invalid."""
    heading, *lines = content.splitlines() or [b""]
    if heading not in (one.value for one in KeyKind):
        return None
    if heading != kind.value:
        raise ValueError("holds another kind of key: the PIN key and the master key may be swapped")
    try:
        label, *rows, _ = (line.decode() for line in lines)
        keys = tuple(WrappedKey(name, int(size), bytes.fromhex(data)) for name, size, data in map(str.split, rows))
    except ValueError:
        label, keys = "", ()
    wrapped = WrappedKeys(label.removeprefix("label "), keys)
    if not keys or wrapped_content(kind, wrapped).splitlines()[1:] != lines:
        raise ValueError("is damaged or truncated")
    return wrapped


def fingerprint_of(key: bytes) -> str:
    return hmac.digest(key, _TEXT, "sha256")[:_FINGERPRINT_BYTES].hex()


def key_file_content(keys: Sequence[bytes], name: bytes = _PIN_NAME) -> bytes:
    """Return the content of a key file for these keys. Raise ValueError if there are too many."""
    if len(keys) > KEYS_MAX:
        raise ValueError(f"holds at most {KEYS_MAX} keys")
    lines = b"\n".join([name + _VERSION, *(key.hex().encode() for key in keys)])
    return b"%b\nsha256 %b\n" % (lines, hashlib.sha256(lines).hexdigest().encode())


def pin_keys_in(content: bytes) -> tuple[bytes, ...]:
    """Parse a key file and return its keys, oldest first.

    Raise ValueError, which never shows a key, if it is invalid.
    """
    keys = listed_keys(content, _PIN_NAME) if content.startswith(_PIN_NAME) else (content,)
    if (shortest := min(map(len, keys), default=0)) < KEY_BYTES_MIN:
        raise ValueError(f"has {shortest} bytes, at least {KEY_BYTES_MIN} are needed")
    return keys


def pin_fingerprints_in(content: bytes) -> tuple[str, ...]:
    """Return the fingerprints of the keys in a plain or wrapped file. Raise ValueError if it is invalid."""
    wrapped = wrapped_in(content, KeyKind.PIN)
    return wrapped.fingerprints if wrapped else tuple(map(fingerprint_of, pin_keys_in(content)))


def listed_keys(content: bytes, name: bytes) -> tuple[bytes, ...]:
    """Parse the text form of a key file whose heading begins with `name`. Raise ValueError if it is invalid."""
    heading, *lines = content.splitlines()
    if heading != name + _VERSION:
        raise ValueError("has a format version that this release does not support")
    try:
        keys = tuple(bytes.fromhex(line.decode()) for line in lines[:-1])
    except ValueError:
        keys = ()
    if key_file_content(keys, name).splitlines()[1:] != lines:
        raise ValueError("is damaged or truncated")
    return keys


def master_content_of(keys: Sequence[bytes]) -> bytes:
    return key_file_content(keys, _MASTER_NAME)


def master_keys_in(content: bytes) -> tuple[bytes, ...]:
    """Return a file's keys, oldest first. Raise ValueError, which never shows a key, if the file is invalid."""
    keys = listed_keys(content, _MASTER_NAME) if content.startswith(_MASTER_NAME) else (content,)
    for key in keys or (b"",):
        if len(key) != MASTER_KEY_BYTES:
            raise ValueError(f"has {len(key)} bytes, but a master key has exactly {MASTER_KEY_BYTES}")
    return keys


def master_fingerprints_in(content: bytes) -> tuple[str, ...]:
    """Return the fingerprints of the keys in a plain or wrapped file. Raise ValueError if the file is invalid."""
    wrapped = wrapped_in(content, KeyKind.MASTER)
    return wrapped.fingerprints if wrapped else tuple(map(fingerprint_of, master_keys_in(content)))
