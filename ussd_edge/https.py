"""This module verifies a gateway's client certificate when the edge terminates TLS."""

from __future__ import annotations

import functools
from dataclasses import dataclass

from cryptography import x509

from kibubu_client.certificates import has_signed
from kibubu_shared.process.https import Issuers


@dataclass(frozen=True, slots=True)
class ClientIdentity:
    """The issuers and the name that a gateway's certificate must have.

    The name is needed because a certificate authority also signs for others.
    """

    issuers: Issuers
    name: str


def is_proved(client: ClientIdentity, certificate_der: bytes) -> bool:
    """Return whether the certificate has this gateway's name and issuer.

    The TLS handshake has checked its dates, purpose and key, but against the issuers of all gateways.
    """
    return _is_proved(client.issuers.certificates, client.name, certificate_der)


@functools.lru_cache
def _is_proved(issuers: tuple[x509.Certificate, ...], name: str, certificate_der: bytes) -> bool:
    try:
        certificate = x509.load_der_x509_certificate(certificate_der)
        names = _names(certificate)
    except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        return False
    return name.lower() in names and any(has_signed(issuer, certificate) for issuer in issuers)


def _names(certificate: x509.Certificate) -> set[str]:
    names = [str(one.value) for one in certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)]
    for extension in certificate.extensions:
        if isinstance(extension.value, x509.SubjectAlternativeName):
            names += extension.value.get_values_for_type(x509.DNSName)
    return {name.lower() for name in names}
