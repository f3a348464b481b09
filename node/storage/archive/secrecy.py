"""An entry's commands hold PIN verifiers, names, IDs and businesses' secrets. In the archive they are encrypted, under
a key that stays in the ledger."""

from __future__ import annotations

from collections.abc import Iterable

from blake3 import blake3
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from node.storage.batch_codec import chain_hash_of, commands_span

_CONTEXT = "kibubu archive 1: key of a segment's commands"


def key_of(values: Iterable[bytes]) -> bytes:
    """The key follows from all that it hides, so nodes write the same files and can mend each other's. It lets somebody
    test a guess of all those commands at once, which the hash chain allows for each entry anyway."""
    key = blake3(derive_key_context=_CONTEXT)
    for value in values:
        begin, end = commands_span(value)
        if begin < end:
            key.update(chain_hash_of(value) + value[begin:end])
    return key.digest()


def crypt(value: bytes, position: int, key: bytes) -> bytes:
    """Encrypts the commands of a stored batch, or decrypts them. The catalog's digests show any change."""
    begin, end = commands_span(value)
    if begin == end:
        return value
    cipher = Cipher(algorithms.AES(key), modes.CTR(position.to_bytes(8, "big") + bytes(8)))
    return value[:begin] + cipher.encryptor().update(value[begin:end]) + value[end:]
