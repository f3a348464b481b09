"""Manages the certificate authority (CA): `ca.crt`, which every process trusts, and its key `ca.key`.

Renewal keeps the CA's name and key, so old and new certificates stay valid whether or not a process has read the new
file. Replacing the CA with another is the job of cluster/host/ca_rotation.py.
"""

from __future__ import annotations

import contextlib
import datetime
import fcntl
import os
import re
import secrets
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.x509.oid import NameOID

from kibubu_client.channels import ROLES_PROVED

VALID_DAYS = 20 * 365
_CLOCK_SKEW = datetime.timedelta(hours=1)
_OWN_NAME = re.compile(r"CN=Kibubu (development authority|authority [0-9a-f]{8})")
_RELEASED_NAME = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "Kibubu development authority")])


class CertificateError(Exception):
    """Certificates cannot be issued, or the existing ones do not match each other."""


@dataclass(frozen=True, slots=True)
class CertificateAuthority:
    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey


@contextlib.contextmanager
def folder_lock(folder: Path) -> Iterator[None]:
    """Lock the folder, so that concurrent commands neither create two CAs nor mix up certificates and keys."""
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def trusted(folder: Path) -> list[x509.Certificate]:
    """Return the trusted CA certificates. There are several during a CA rotation."""
    try:
        return x509.load_pem_x509_certificates((folder / "ca.crt").read_bytes())
    except ValueError as error:
        raise CertificateError(f"{folder / 'ca.crt'} holds no certificate: {error}") from error


def signing_authority(folder: Path, now: datetime.datetime) -> CertificateAuthority:
    """Return the CA that signs new certificates. Raises CertificateError if it is expired or its key is unusable."""
    authority = _found(folder)
    ends = authority.certificate.not_valid_after_utc
    if ends <= now:
        remedy = "`kibubu certificate renew` renews it without downtime"
        raise CertificateError(f"{folder / 'ca.crt'}: the certificate authority expired on {ends:%Y-%m-%d}; {remedy}")
    return authority


def make(folder: Path, now: datetime.datetime) -> None:
    """Create the CA. If only its certificate was lost, reuse the key, so that issued certificates stay valid."""
    is_new = not (folder / "ca.key").exists()
    if is_new:
        write_atomically(folder / "ca.key", pem_of(ec.generate_private_key(ec.SECP256R1())), 0o400)
    key = _key(folder)
    issuers = (x509.load_pem_x509_certificate(path.read_bytes()).issuer for path in folder.glob("*-*.crt"))
    name = _RELEASED_NAME if not is_new and _name_of(key) not in issuers else _name_of(key)
    # Old servers may not have their role in the certificate.
    write_trusted(folder, [_signed_by_itself(key, name, now)], proved=is_new)


def make_successor(key_file: Path) -> x509.Certificate:
    """Create the key of a new CA for a rotation, and return its certificate, which no process trusts yet."""
    key = ec.generate_private_key(ec.SECP256R1())
    write_atomically(key_file, pem_of(key), 0o400)
    return _signed_by_itself(key, _name_of(key), datetime.datetime.now(datetime.UTC))


def renew(folder: Path, now: datetime.datetime, lasting: datetime.timedelta) -> datetime.datetime:
    """Extend the CA to VALID_DAYS from now, unless it is valid for longer than `lasting`, and return its expiry.

    Raises CertificateError if Kibubu did not create the CA, or its key is missing.
    """
    authority = _found(folder)
    name = authority.certificate.subject
    if name != authority.certificate.issuer or not _OWN_NAME.fullmatch(name.rfc4514_string()):
        raise CertificateError(f"{folder / 'ca.crt'} belongs to a certificate authority of your own; renew it there")
    if authority.certificate.not_valid_after_utc > now + lasting:
        return authority.certificate.not_valid_after_utc
    renewed = _signed_by_itself(authority.key, name, now)
    others = [one for one in trusted(folder) if one.public_key() != authority.key.public_key()]
    write_trusted(folder, [renewed, *others], proved=roles_are_proved(folder))
    return renewed.not_valid_after_utc


def roles_are_proved(folder: Path) -> bool:
    """Return whether clients require a server's certificate to name its role."""
    return ROLES_PROVED in (folder / "ca.crt").read_bytes().splitlines()


def write_trusted(folder: Path, certificates: list[x509.Certificate], *, proved: bool) -> None:
    """Write `ca.crt`. The signing CA must come first, because release 0.1.0 expects it there."""
    pem = b"".join(one.public_bytes(serialization.Encoding.PEM) for one in certificates)
    write_atomically(folder / "ca.crt", (ROLES_PROVED + b"\n") * proved + pem, 0o644)


def write_atomically(path: Path, content: bytes, mode: int) -> None:
    """Write a file atomically and durably. It has the given mode from the moment it is created."""
    temporary = path.with_name(f".{path.name}.{secrets.token_hex(4)}")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    with os.fdopen(descriptor, "wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)
    folder = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(folder)  # Otherwise a power cut could bring back the old key.
    finally:
        os.close(folder)


def pem_of(key: ec.EllipticCurvePrivateKey, password: bytes = b"") -> bytes:
    sealed = serialization.BestAvailableEncryption(password) if password else serialization.NoEncryption()
    return key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, sealed)


def certificate_builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey | CertificatePublicKeyTypes,
    begins: datetime.datetime, ends: datetime.datetime,
) -> x509.CertificateBuilder:  # fmt: skip
    """Return a certificate builder with names, key and validity set. The caller adds the usage extensions."""
    public_key = key.public_key() if isinstance(key, ec.EllipticCurvePrivateKey) else key
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(public_key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(begins)
        .not_valid_after(ends)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public_key), critical=False)
    )


def key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _found(folder: Path) -> CertificateAuthority:
    key = _key(folder)
    certificate = next((one for one in trusted(folder) if one.public_key() == key.public_key()), None)
    if certificate is None:
        raise CertificateError(
            f"{folder / 'ca.key'} does not belong to {folder / 'ca.crt'}: put the right key back. If it "
            "is lost, stop the cluster and move the folder away; `kibubu up` then creates new "
            "certificates"
        )
    return CertificateAuthority(certificate, key)


def _key(folder: Path) -> ec.EllipticCurvePrivateKey:
    path = folder / "ca.key"
    if not path.exists():
        raise CertificateError(f"{path} is not there, and without it no certificate can be made: put it back")
    key = serialization.load_pem_private_key(path.read_bytes(), password=None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise CertificateError(f"{path} is not an elliptic-curve key, which Kibubu needs for signing")
    return key


def _name_of(key: ec.EllipticCurvePrivateKey) -> x509.Name:
    """Return a CA name derived from the key. Names must be unique, because TLS libraries find an issuer by name."""
    key_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key()).digest[:4].hex()
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"Kibubu authority {key_id}")])


def _signed_by_itself(key: ec.EllipticCurvePrivateKey, name: x509.Name, now: datetime.datetime) -> x509.Certificate:
    return (
        certificate_builder(name, name, key, now - _CLOCK_SKEW, now + datetime.timedelta(days=VALID_DAYS))
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(key_usage(signs_certificates=True), critical=True)
        .sign(key, hashes.SHA256())
    )
