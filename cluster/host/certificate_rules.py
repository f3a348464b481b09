"""Defines what a certificate must contain for each role, and checks certificates against those rules."""

from __future__ import annotations

import datetime
from collections.abc import Sequence
from typing import Any

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from kibubu_client.certificates import has_signed
from kibubu_client.channels import ANY_SERVER, name_of
from kibubu_shared.admin.access.certificates import SERVER_ROLES, TRUST_DOMAIN

RENEW_BEFORE = datetime.timedelta(days=30)
Certificates = Sequence[x509.Certificate]
_SERVER_NAMES = {ANY_SERVER, *map(name_of, (*SERVER_ROLES, "*"))}


def names_for(role: str, name: str) -> list[x509.GeneralName]:
    servers = (ANY_SERVER, name_of(role)) if role in SERVER_ROLES else ()
    return [x509.UniformResourceIdentifier(f"spiffe://{TRUST_DOMAIN}/{role}/{name}"), *map(x509.DNSName, servers)]


def usages_for(role: str) -> list[x509.ObjectIdentifier]:
    return [ExtendedKeyUsageOID.CLIENT_AUTH, *([ExtendedKeyUsageOID.SERVER_AUTH] if role in SERVER_ROLES else [])]


def ends_soon(certificate: x509.Certificate) -> bool:
    return certificate.not_valid_after_utc < datetime.datetime.now(datetime.UTC) + RENEW_BEFORE


def broken_rule(chain: Certificates, trusted: Certificates, role: str, name: str) -> str:
    """Return the first rule that a certificate breaks, or "". `chain` is the certificate and then its intermediate
    CAs.
    """
    own, wanted = chain[0], names_for(role, name)
    if not _is_current(own):
        return f"is valid only from {own.not_valid_before_utc:%F %R} to {own.not_valid_after_utc:%F %R} UTC"
    if not _leads_to_root(own, [*chain[1:], *trusted], trusted):
        return "is not signed by a valid authority that leads to a root in ca.crt"
    if _is_authority(own):
        return "is a CA certificate, so its holder could take any role"
    if {one for one in _extension(own, x509.SubjectAlternativeName) or () if _gives_role(one)} != set(wanted):
        return f"must have the alternative names {', '.join(one.value for one in wanted)}, and none of another role"
    if not set(usages_for(role)) <= set(_extension(own, x509.ExtendedKeyUsage) or ()):
        return f"must have the extended key usage clientAuth{' and serverAuth' * (role in SERVER_ROLES)}"
    return ""


def is_usable_root(certificate: x509.Certificate) -> bool:
    return _vouches_for(certificate, certificate)


def _gives_role(name: x509.GeneralName) -> bool:
    return isinstance(name, x509.UniformResourceIdentifier) or str(name.value).lower() in _SERVER_NAMES


def _leads_to_root(certificate: x509.Certificate, candidates: Certificates, trusted: Certificates) -> bool:
    if certificate in trusted and certificate.issuer == certificate.subject:
        return True
    others = [one for one in candidates if one != certificate]
    return any(_vouches_for(one, certificate) and _leads_to_root(one, others, trusted) for one in others)


def _vouches_for(authority: x509.Certificate, certificate: x509.Certificate) -> bool:
    return has_signed(authority, certificate) and _is_authority(authority) and _is_current(authority)


def _is_authority(certificate: x509.Certificate) -> bool:
    constraints = _extension(certificate, x509.BasicConstraints)
    return constraints is not None and constraints.ca


def _is_current(certificate: x509.Certificate) -> bool:
    return certificate.not_valid_before_utc <= datetime.datetime.now(datetime.UTC) < certificate.not_valid_after_utc


def _extension(certificate: x509.Certificate, kind: type[x509.ExtensionType]) -> Any:
    return next((one.value for one in certificate.extensions if isinstance(one.value, kind)), None)
