"""The authority that signs a cluster's certificates: `ca.crt`, which every process trusts, and `ca.key` beside it.

It is renewed under its own name and with its own key: so certificates of before and of after pass for each other's
processes, whichever of them have read the new file already. Another one takes its place by host/authority_change.py.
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
    """Certificates cannot be made, or those that are there do not fit together."""


@dataclass(frozen=True, slots=True)
class CertificateAuthority:
    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey


@contextlib.contextmanager
def alone(folder: Path) -> Iterator[None]:
    """A lock, so that concurrent commands neither make two authorities nor mix up certificates and keys."""
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def trusted(folder: Path) -> list[x509.Certificate]:
    """An operator may trust several authorities, while one takes the other's place."""
    try:
        return x509.load_pem_x509_certificates((folder / "ca.crt").read_bytes())
    except ValueError as error:
        raise CertificateError(f"{folder / 'ca.crt'} holds no certificate: {error}") from error


def signing(folder: Path, now: datetime.datetime) -> CertificateAuthority:
    """Raises CertificateError when nothing can be signed."""
    authority = _found(folder)
    ends = authority.certificate.not_valid_after_utc
    if ends <= now:
        mended = "`kibubu certificates renew` mends it while the cluster runs"
        raise CertificateError(f"{folder / 'ca.crt'}: the authority ended on {ends:%Y-%m-%d}; {mended}")
    return authority


def make(folder: Path, now: datetime.datetime) -> None:
    """Makes the authority. If only its certificate was lost, the key is reused, so all that it signed stays valid."""
    is_new = not (folder / "ca.key").exists()
    if is_new:
        write_whole(folder / "ca.key", pem_of(ec.generate_private_key(ec.SECP256R1())), 0o400)
    key = _key(folder)
    issuers = (x509.load_pem_x509_certificate(path.read_bytes()).issuer for path in folder.glob("*-*.crt"))
    name = _RELEASED_NAME if not is_new and _name_of(key) not in issuers else _name_of(key)
    write_trusted(folder, [_signed_by_itself(key, name, now)], proved=is_new)  # old servers may not prove roles


def make_successor(key_file: Path) -> x509.Certificate:
    """An authority that nobody trusts yet."""
    key = ec.generate_private_key(ec.SECP256R1())
    write_whole(key_file, pem_of(key), 0o400)
    return _signed_by_itself(key, _name_of(key), datetime.datetime.now(datetime.UTC))


def renew(folder: Path, now: datetime.datetime, lasting: datetime.timedelta) -> datetime.datetime:
    """Extends the authority to VALID_DAYS from now, unless it lasts long enough, and returns its expiry. Raises
    CertificateError when it is not Kibubu's own, or its key is not here."""
    authority = _found(folder)
    name = authority.certificate.subject
    if name != authority.certificate.issuer or not _OWN_NAME.fullmatch(name.rfc4514_string()):
        raise CertificateError(f"{folder / 'ca.crt'} is of an authority of your own, which renews it itself")
    if authority.certificate.not_valid_after_utc > now + lasting:
        return authority.certificate.not_valid_after_utc
    renewed = _signed_by_itself(authority.key, name, now)
    others = [one for one in trusted(folder) if one.public_key() != authority.key.public_key()]
    write_trusted(folder, [renewed, *others], proved=roles_are_proved(folder))
    return renewed.not_valid_after_utc


def roles_are_proved(folder: Path) -> bool:
    """Whether callers demand that a server's certificate names its role."""
    return ROLES_PROVED in (folder / "ca.crt").read_bytes().splitlines()


def write_trusted(folder: Path, certificates: list[x509.Certificate], *, proved: bool) -> None:
    """The one that signs comes first: there release 0.1.0 looks for it."""
    pem = b"".join(one.public_bytes(serialization.Encoding.PEM) for one in certificates)
    write_whole(folder / "ca.crt", (ROLES_PROVED + b"\n") * proved + pem, 0o644)


def write_whole(path: Path, content: bytes, mode: int) -> None:
    """Writes atomically and durably; the file has this mode from the start."""
    temporary = path.with_name(f".{path.name}.{secrets.token_hex(4)}")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    with os.fdopen(descriptor, "wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)
    folder = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(folder)  # else a power cut may bring back the former key
    finally:
        os.close(folder)


def pem_of(key: ec.EllipticCurvePrivateKey, password: bytes = b"") -> bytes:
    sealed = serialization.BestAvailableEncryption(password) if password else serialization.NoEncryption()
    return key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, sealed)


def begun(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey | CertificatePublicKeyTypes,
    begins: datetime.datetime, ends: datetime.datetime,
) -> x509.CertificateBuilder:  # fmt: skip
    """A certificate that lacks only what it may be used for."""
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
            f"{folder / 'ca.key'} does not belong to {folder / 'ca.crt'}: put the right one back; where it is lost, "
            "stop the cluster and move the folder away, and `kibubu up` makes all certificates anew"
        )
    return CertificateAuthority(certificate, key)


def _key(folder: Path) -> ec.EllipticCurvePrivateKey:
    path = folder / "ca.key"
    if not path.exists():
        raise CertificateError(f"{path} is not there, and without it no certificate can be made: put it back")
    key = serialization.load_pem_private_key(path.read_bytes(), password=None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise CertificateError(f"{path} is no key that Kibubu signs with")
    return key


def _name_of(key: ec.EllipticCurvePrivateKey) -> x509.Name:
    """Each has its own, because TLS libraries look for an issuer by name."""
    key_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key()).digest[:4].hex()
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"Kibubu authority {key_id}")])


def _signed_by_itself(key: ec.EllipticCurvePrivateKey, name: x509.Name, now: datetime.datetime) -> x509.Certificate:
    return (
        begun(name, name, key, now - _CLOCK_SKEW, now + datetime.timedelta(days=VALID_DAYS))
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(key_usage(signs_certificates=True), critical=True)
        .sign(key, hashes.SHA256())
    )
