"""Defines the format of a key file whose keys are wrapped by a hardware security module (HSM).

The file is text: a heading with the kind of key and the format version, the label of the HSM's wrapping key, one line
for each key (oldest first), and a checksum. A key's line has its fingerprint, its length and the wrapped bytes, so
commands can compare keys without the HSM. The heading of PIN keys makes release 0.2.0 refuse the file.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from enum import Enum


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
