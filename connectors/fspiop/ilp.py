"""Writes and reads ILP version 1 packets, and derives their fulfilments and conditions.

The payee's provider stores no quote. It puts the terms into the packet, and derives the condition from the packet and a
secret. A transfer whose condition fits its packet therefore has terms that this provider has offered.
"""

from __future__ import annotations

import hashlib
import hmac

from connectors.fspiop.messages import Transaction, base64url, encode, from_base64url
from connectors.provider_http import read_json

SEAL_BYTES = 20  # leaves 12 of the 32 bytes that the ledger stores with a credit for a hash of the request
_PAYMENT, _AMOUNT_BYTES, _LONG_FORM = b"\x01", 8, 0x80


def pack(amount_minor: int, address: str, transaction: Transaction) -> bytes:
    data = base64url(encode(transaction)).encode()
    amount = amount_minor.to_bytes(_AMOUNT_BYTES, "big")
    return _PAYMENT + _prefixed(amount + _prefixed(address.encode()) + _prefixed(data) + b"\x00")


def unpack(packet: bytes) -> tuple[int, Transaction] | None:
    """Return the amount and the terms, or None if the packet is malformed."""
    try:
        content, after = _split(packet[1:])
        _address, rest = _split(content[_AMOUNT_BYTES:])
        data, extensions = _split(rest)
    except ValueError:
        return None
    transaction = read_json(from_base64url(data.decode("latin-1")) or b"", Transaction)
    if transaction is None or not packet.startswith(_PAYMENT) or after or extensions != b"\x00":
        return None
    return int.from_bytes(content[:_AMOUNT_BYTES], "big"), transaction


def seal_of(secret: bytes, packet: bytes) -> bytes:
    """Return the packet's secret tag. It is stored with the credit, so that the fulfilment can be given again."""
    return hmac.digest(secret, packet, "sha256")[:SEAL_BYTES]


def fulfilment_of(seal: bytes) -> str:
    return base64url(hashlib.sha256(seal).digest())


def condition_of(fulfilment: str) -> str:
    return base64url(hashlib.sha256(from_base64url(fulfilment) or b"").digest())


def _prefixed(content: bytes) -> bytes:
    if len(content) < _LONG_FORM:
        return bytes([len(content)]) + content
    length = len(content).to_bytes((len(content).bit_length() + 7) // 8, "big")
    return bytes([_LONG_FORM + len(length)]) + length + content


def _split(content: bytes) -> tuple[bytes, bytes]:
    """Return the field that begins with its length, and the bytes after it. Raises ValueError."""
    if not content:
        raise ValueError("a length is missing")
    start = 1 + max(content[0] - _LONG_FORM, 0)
    end = start + (content[0] if content[0] < _LONG_FORM else int.from_bytes(content[1:start], "big"))
    if end > len(content):
        raise ValueError("a field is longer than the packet")
    return content[start:end], content[end:]
