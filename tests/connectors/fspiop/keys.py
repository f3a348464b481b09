"""Signing keys for the tests. Each is generated once, because that takes longer than most tests."""

from __future__ import annotations

from functools import cache
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat


@cache
def key_of(name: str, bits: int = 2_048) -> rsa.RSAPrivateKey:
    return rsa.generate_private_key(65_537, bits)


def key_files(folder: Path, name: str, bits: int = 2_048) -> tuple[Path, Path]:
    """Write NAME.key and NAME.pem, and return their paths."""
    key, private, public = key_of(name, bits), folder / f"{name}.key", folder / f"{name}.pem"
    private.touch(mode=0o600)
    private.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    public.write_bytes(key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo))
    return private, public
