"""Signs FSPIOP messages with RS256, and verifies a signature over the bytes that were received."""

from __future__ import annotations

from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey, RSAPublicKey
from cryptography.hazmat.primitives.serialization import load_pem_private_key, load_pem_public_key
from msgspec import Struct, field

from connectors.fspiop.messages import base64url, encode, from_base64url
from connectors.provider_http import read_json
from kibubu_shared.process.config import ConfigError
from kibubu_shared.process.settings import secret_in

ALGORITHM = "RS256"
KEY_BITS_MIN = 2_048


class Protected(Struct, frozen=True, omit_defaults=True):
    """The headers that a signature covers."""

    alg: str
    method: str = field(name="FSPIOP-HTTP-Method")
    uri: str = field(name="FSPIOP-URI")
    source: str = field(name="FSPIOP-Source")
    destination: str = field(name="FSPIOP-Destination", default="")
    date: str = field(name="Date", default="")


class _Signature(Struct, rename="camel"):
    protected_header: str
    signature: str


def sign(key: RSAPrivateKey, protected: Protected, body: bytes) -> str:
    """Return the value of the header FSPIOP-Signature."""
    header = base64url(encode(protected))
    signature = key.sign(f"{header}.{base64url(body)}".encode(), PKCS1v15(), hashes.SHA256())
    return encode(_Signature(header, base64url(signature))).decode()


def verify(key: RSAPublicKey, header: str, body: bytes) -> Protected | None:
    """Return the signed headers, or None unless `header` is this key's signature of them and of the body."""
    given = read_json(header.encode(errors="replace"), _Signature)
    if given is None:
        return None
    signed = f"{given.protected_header}.{base64url(body)}".encode()
    try:
        key.verify(from_base64url(given.signature) or b"", signed, PKCS1v15(), hashes.SHA256())
    except InvalidSignature:
        return None
    protected = read_json(from_base64url(given.protected_header) or b"", Protected)
    return protected if protected is not None and protected.alg == ALGORITHM else None


def private_key_in(file: Path, key: str) -> RSAPrivateKey:
    """Return the signing key in the file that the setting `key` names. Raises ConfigError."""
    try:
        found = load_pem_private_key(secret_in(file, key), None)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        found = None
    if not isinstance(found, RSAPrivateKey) or found.key_size < KEY_BITS_MIN:
        raise ConfigError(f"{key}: {file}: must hold an RSA private key of at least 2048 bits, in PEM, unencrypted")
    return found


def public_key_in(file: Path, key: str) -> RSAPublicKey:
    """Return the public key in the file, which may be a certificate. Raises ConfigError."""
    try:
        pem = file.read_bytes()
        is_certificate = b"BEGIN CERTIFICATE" in pem
        found = x509.load_pem_x509_certificate(pem).public_key() if is_certificate else load_pem_public_key(pem)
    except OSError as error:
        raise ConfigError(f"{key}: {file}: {error.strerror}") from error
    except (ValueError, UnsupportedAlgorithm):
        found = None
    if not isinstance(found, RSAPublicKey) or found.key_size < KEY_BITS_MIN:
        raise ConfigError(f"{key}: {file}: must hold an RSA public key or certificate of at least 2048 bits, in PEM")
    return found
