"""Encrypts the commands of archived entries, which contain PIN verifiers, names, IDs and businesses' secrets.

The key is stored in the ledger, not in the archive.
"""

from __future__ import annotations

from collections.abc import Iterable

from blake3 import blake3
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from node.storage.batch_codec import chain_hash_of, commands_span

_CONTEXT = "kibubu archive 1: key of a segment's commands"


def key_of(values: Iterable[bytes]) -> bytes:
    """Derive a segment's encryption key from all of the commands that it encrypts.

    All nodes therefore write identical files, and can repair each other's. An attacker can test a guess of all these
    commands at once, which the hash chain already allows for each single entry.
    """
    key = blake3(derive_key_context=_CONTEXT)
    for value in values:
        begin, end = commands_span(value)
        if begin < end:
            key.update(chain_hash_of(value) + value[begin:end])
    return key.digest()


def crypt(value: bytes, position: int, key: bytes) -> bytes:
    """Encrypt or decrypt the commands in a stored batch. The catalogue's digests detect any tampering."""
    begin, end = commands_span(value)
    if begin == end:
        return value
    cipher = Cipher(algorithms.AES(key), modes.CTR(position.to_bytes(8, "big") + bytes(8)))
    return value[:begin] + cipher.encryptor().update(value[begin:end]) + value[end:]
