"""Parses a process's three TLS files (CA bundle, certificate and key), and checks replacements before they are used."""

from __future__ import annotations

import datetime
import hashlib
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID

ROLES_PROVED = b"# Every server proves its role."  # a line in the CA bundle, outside its certificates
ANY_SERVER = "kibubu"  # a DNS name in every server's certificate
NODE, FRAUD = "node", "fraud"  # the roles that accept connections
_URI_PREFIX = "spiffe://kibubu/"


@dataclass(frozen=True, slots=True)
class Pems:
    ca: bytes
    cert: bytes
    key: bytes = field(repr=False)


def name_of(role: str) -> str:
    """Return the DNS name that the certificate of a server with this role must contain."""
    return f"{role}.{ANY_SERVER}"


def holder_of(certificate: x509.Certificate) -> tuple[str, str]:
    """Return the role and name in a certificate.

    Both are empty unless it has exactly one URI name, in Kibubu's form.
    """
    uris = _names(certificate, x509.UniformResourceIdentifier)
    if len(uris) != 1 or not uris[0].startswith(_URI_PREFIX):
        return "", ""
    role, _, name = uris[0].removeprefix(_URI_PREFIX).partition("/")
    return role, name


def authority_id(authority: x509.Certificate) -> str:
    """Return a short ID for a CA. It is derived from the CA's public key, so a renewed CA keeps its ID."""
    return x509.SubjectKeyIdentifier.from_public_key(authority.public_key()).digest[:4].hex()


def caller_id(holder: str) -> str:
    """Return a pseudonym for `ROLE/NAME`, so that metrics contain no person's name."""
    return f"{holder.partition('/')[0]}/{hashlib.sha256(holder.encode()).hexdigest()[:8]}"


def signers_of(chain: Sequence[x509.Certificate], trusted: Sequence[x509.Certificate]) -> list[x509.Certificate]:
    """Return the trusted CAs that signed the chain's first certificate, directly or through its intermediates."""
    link = chain[0]
    for _ in chain:
        if signers := [one for one in trusted if has_signed(one, link)]:
            return signers
        link = next((one for one in chain[1:] if has_signed(one, link)), link)
    return []


def certificates_in(pem: bytes, setting: str) -> list[x509.Certificate]:
    """Parse all certificates in `pem`. Raise ValueError if it has no certificate, or a truncated one."""
    try:
        found = x509.load_pem_x509_certificates(pem)
    except (ValueError, x509.InvalidVersion) as error:
        raise ValueError(f"{setting}: contains no complete PEM certificate") from error
    if sum(line.startswith(b"-") for line in pem.splitlines()) % 2 or pem.count(b"-----") % 4:
        raise ValueError(f"{setting}: is truncated in the middle of a certificate")
    return found


def check_replacement(old: Pems, new: Pems, now: datetime.datetime) -> None:
    """Raise ValueError, naming the setting and the rule, if the process could not connect with the new TLS files."""
    trusted, chain = certificates_in(new.ca, "tls.ca"), certificates_in(new.cert, "tls.cert")
    _check_key(new.key, chain[0])
    for one in chain:
        _check_dates(one, "tls.cert", now)
    if signers := signers_of(chain, trusted):
        _check_dates(max(signers, key=lambda one: one.not_valid_after_utc), "tls.ca", now)
    try:
        old_chain, old_trusted = (x509.load_pem_x509_certificates(pem) for pem in (old.cert, old.ca))
    except ValueError:
        return  # the current files never worked, so there is nothing to compare with
    if not signers and signers_of(old_chain, old_trusted):  # a client need not trust the CA that signed it
        raise ValueError("tls.cert: is not signed by any CA in tls.ca")
    _check_holder(old_chain[0], chain[0], roles_proved=ROLES_PROVED in new.ca.splitlines())


def _check_key(pem: bytes, certificate: x509.Certificate) -> None:
    try:
        fits = load_pem_private_key(pem, None).public_key() == certificate.public_key()
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise ValueError("tls.key: must contain a complete, unencrypted private key") from error
    if not fits:
        raise ValueError("tls.key: does not belong to tls.cert")


def _check_dates(certificate: x509.Certificate, setting: str, now: datetime.datetime) -> None:
    if certificate.not_valid_after_utc < now:
        raise ValueError(f"{setting}: expired on {certificate.not_valid_after_utc:%Y-%m-%d}")
    if certificate.not_valid_before_utc > now:
        raise ValueError(f"{setting}: is not valid until {certificate.not_valid_before_utc:%Y-%m-%d %H:%M:%S} UTC")


def _check_holder(old: x509.Certificate, new: x509.Certificate, *, roles_proved: bool) -> None:
    (role, name), (new_role, new_name) = holder_of(old), holder_of(new)
    if new_role != role or (role == NODE and new_name != name):
        raise ValueError(
            f"tls.cert: was issued to {new_role or 'no role'}/{new_name}, but this process is {role}/{name}"
        )
    usages = _extension(new, x509.ExtendedKeyUsage)
    if role != FRAUD and usages and ExtendedKeyUsageOID.CLIENT_AUTH not in usages:
        raise ValueError("tls.cert: must allow client usage")
    if role not in (NODE, FRAUD):
        return
    if usages and ExtendedKeyUsageOID.SERVER_AUTH not in usages:
        raise ValueError("tls.cert: must allow server usage")
    if (server := name_of(role) if roles_proved else ANY_SERVER) not in _names(new, x509.DNSName):
        raise ValueError(f"tls.cert: must have the DNS name {server}")


def _names(certificate: x509.Certificate, kind: type[x509.GeneralName]) -> list[str]:
    return [one.value for one in _extension(certificate, x509.SubjectAlternativeName) if isinstance(one, kind)]


def _extension(certificate: x509.Certificate, kind: type[Any]) -> list[Any]:
    try:
        return list(certificate.extensions.get_extension_for_class(kind).value)
    except x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType:
        return []


def has_signed(authority: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False
    return True
