"""Defines how an encrypted text, such as a customer's name, is stored in an ordinary string field.

The field holds `PREFIX`, followed by the Base64 of the key's ID and the ciphertext. The ledger never decrypts a text.
An erased text has the key's ID and no ciphertext.
"""

from __future__ import annotations

import binascii

PREFIX = "\x7fenc1:"  # JSON and protobuf both store these characters unchanged
KEY_ID_BYTES = 16
TAG_BYTES = 16  # what encryption adds to a text


def pack(key_id: bytes, ciphertext: bytes = b"") -> str:
    return PREFIX + binascii.b2a_base64(key_id + ciphertext, newline=False).decode()


def unpack(text: str) -> tuple[bytes, bytes] | None:
    """Return the key's ID and the ciphertext, or None if the text is not encrypted."""
    if not text.startswith(PREFIX):
        return None
    try:
        content = binascii.a2b_base64(text[len(PREFIX) :], strict_mode=True)
    except ValueError:
        return None
    return (content[:KEY_ID_BYTES], content[KEY_ID_BYTES:]) if len(content) >= KEY_ID_BYTES else None


def plain_bytes(text: str) -> int:
    """Return the length of a text before it was encrypted."""
    parts = unpack(text)
    return len(text.encode()) if parts is None else len(parts[1]) - TAG_BYTES
