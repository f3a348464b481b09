"""TLS that ends at the edge, and gateways that are known by their certificates."""

from __future__ import annotations

import functools
import ssl
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding


@dataclass(frozen=True, slots=True)
class ClientIdentity:
    """The name is needed as well, because an authority also signs for others."""

    issuers: tuple[x509.Certificate, ...]
    name: str


def issuers_in(file: Path) -> tuple[x509.Certificate, ...]:
    """Raises OSError or ValueError."""
    return tuple(x509.load_pem_x509_certificates(file.read_bytes()))


def ask_for_certificates(context: ssl.SSLContext, clients: Iterable[ClientIdentity]) -> None:
    """A certificate is optional in the handshake, because all gateways share the port."""
    issuers = b"".join(issuer.public_bytes(Encoding.DER) for client in clients for issuer in client.issuers)
    if issuers:
        context.load_verify_locations(cadata=issuers)
        context.verify_mode = ssl.CERT_OPTIONAL
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # an issuer need not be a root


@functools.lru_cache
def is_proved(client: ClientIdentity, certificate_der: bytes) -> bool:
    """The handshake has checked dates, purpose and key, but against the issuers of all gateways together."""
    try:
        certificate = x509.load_der_x509_certificate(certificate_der)
        names = _names(certificate)
    except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        return False
    return client.name.lower() in names and any(_is_issued(certificate, issuer) for issuer in client.issuers)


def _names(certificate: x509.Certificate) -> set[str]:
    names = [str(one.value) for one in certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)]
    for extension in certificate.extensions:
        if isinstance(extension.value, x509.SubjectAlternativeName):
            names += extension.value.get_values_for_type(x509.DNSName)
    return {name.lower() for name in names}


def _is_issued(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        return False
    return True
