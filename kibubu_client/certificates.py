"""What a process's three TLS files hold, and whether new ones may take the place of those in use."""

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

ROLES_PROVED = b"# Every server proves its role."  # a line of the authorities' file, outside its certificates
ANY_SERVER = "kibubu"  # in every server's certificate
NODE, FRAUD = "node", "fraud"  # the roles that serve
_URI_PREFIX = "spiffe://kibubu/"


@dataclass(frozen=True, slots=True)
class Pems:
    ca: bytes
    cert: bytes
    key: bytes = field(repr=False)


def name_of(role: str) -> str:
    """The name that the callee's certificate must have."""
    return f"{role}.{ANY_SERVER}"


def holder_of(certificate: x509.Certificate) -> tuple[str, str]:
    """Role and name; both are empty unless it has exactly one URI name, of Kibubu's form."""
    uris = _names(certificate, x509.UniformResourceIdentifier)
    if len(uris) != 1 or not uris[0].startswith(_URI_PREFIX):
        return "", ""
    role, _, name = uris[0].removeprefix(_URI_PREFIX).partition("/")
    return role, name


def authority_id(authority: x509.Certificate) -> str:
    """Of its key, so that a renewed authority stays the same one."""
    return x509.SubjectKeyIdentifier.from_public_key(authority.public_key()).digest[:4].hex()


def caller_id(holder: str) -> str:
    """Stands for ROLE/NAME in metrics, which name no person."""
    return f"{holder.partition('/')[0]}/{hashlib.sha256(holder.encode()).hexdigest()[:8]}"


def signers_of(chain: Sequence[x509.Certificate], trusted: Sequence[x509.Certificate]) -> list[x509.Certificate]:
    """The trusted authorities behind the chain's first certificate, directly or through the chain's others."""
    link = chain[0]
    for _ in chain:
        if signers := [one for one in trusted if _has_signed(one, link)]:
            return signers
        link = next((one for one in chain[1:] if _has_signed(one, link)), link)
    return []


def certificates_in(pem: bytes, setting: str) -> list[x509.Certificate]:
    """Raises ValueError, also where the text breaks off after some whole ones."""
    try:
        found = x509.load_pem_x509_certificates(pem)
    except (ValueError, x509.InvalidVersion) as error:
        raise ValueError(f"{setting}: holds no whole certificate") from error
    if sum(line.startswith(b"-") for line in pem.splitlines()) % 2 or pem.count(b"-----") % 4:
        raise ValueError(f"{setting}: breaks off within a certificate")
    return found


def check_replacement(old: Pems, new: Pems, now: datetime.datetime) -> None:
    """Raises ValueError, with setting and rule, where the process would be cut off by the new files."""
    trusted, chain = certificates_in(new.ca, "tls.ca"), certificates_in(new.cert, "tls.cert")
    _check_key(new.key, chain[0])
    for one in chain:
        _check_dates(one, "tls.cert", now)
    if signers := signers_of(chain, trusted):
        _check_dates(max(signers, key=lambda one: one.not_valid_after_utc), "tls.ca", now)
    try:
        old_chain, old_trusted = (x509.load_pem_x509_certificates(pem) for pem in (old.cert, old.ca))
    except ValueError:
        return  # those in use never worked
    if not signers and signers_of(old_chain, old_trusted):  # a mere caller need not trust its own authority
        raise ValueError("tls.cert: no authority in tls.ca has signed it")
    _check_holder(old_chain[0], chain[0], roles_proved=ROLES_PROVED in new.ca.splitlines())


def _check_key(pem: bytes, certificate: x509.Certificate) -> None:
    try:
        fits = load_pem_private_key(pem, None).public_key() == certificate.public_key()
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise ValueError("tls.key: holds no whole key without a password") from error
    if not fits:
        raise ValueError("tls.key: does not belong to tls.cert")


def _check_dates(certificate: x509.Certificate, setting: str, now: datetime.datetime) -> None:
    if certificate.not_valid_after_utc < now:
        raise ValueError(f"{setting}: ended on {certificate.not_valid_after_utc:%Y-%m-%d}")
    if certificate.not_valid_before_utc > now:
        raise ValueError(f"{setting}: begins only at {certificate.not_valid_before_utc:%Y-%m-%d %H:%M:%S} UTC")


def _check_holder(old: x509.Certificate, new: x509.Certificate, *, roles_proved: bool) -> None:
    (role, name), (new_role, new_name) = holder_of(old), holder_of(new)
    if new_role != role or (role == NODE and new_name != name):
        raise ValueError(f"tls.cert: is that of {new_role or 'no role'}/{new_name}, and this process is {role}/{name}")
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
    except (x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        return []


def _has_signed(authority: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        return False
    return True
