"""This module authenticates gateways by address, client certificate, shared secret and HMAC signature.

A call must pass every guard that is configured.
"""

from __future__ import annotations

import functools
import hashlib
import hmac
from dataclasses import dataclass, field
from enum import Enum

from cryptography import x509
from msgspec.structs import replace

from kibubu_client.certificates import has_signed
from kibubu_shared.process.addresses import Network, is_within
from kibubu_shared.process.certificates import Issuers
from ussd_edge.gateways.interface import Gateway, HttpCall

SIGNATURE_HEADER = b"x-kibubu-signature"


@dataclass(frozen=True, slots=True)
class ClientIdentity:
    """The issuers and the name that a gateway's certificate must have.

    The name is needed because a certificate authority also signs for others.
    """

    issuers: Issuers
    name: str


@functools.lru_cache
def _is_issued_to(issuers: tuple[x509.Certificate, ...], name: str, certificate_der: bytes) -> bool:
    """Return whether the certificate has this gateway's name and issuer.

    The TLS handshake has checked its dates, purpose and key, but against the issuers of all gateways.
    """
    try:
        certificate = x509.load_der_x509_certificate(certificate_der)
        names = _names(certificate)
    except ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType:
        return False
    return name.lower() in names and any(has_signed(issuer, certificate) for issuer in issuers)


def _names(certificate: x509.Certificate) -> set[str]:
    names = [str(one.value) for one in certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)]
    for extension in certificate.extensions:
        if isinstance(extension.value, x509.SubjectAlternativeName):
            names += extension.value.get_values_for_type(x509.DNSName)
    return {name.lower() for name in names}


class Refusal(Enum):
    """The setting that refused a call. The value is logged for the operator, and is not sent to the caller."""

    ADDRESS = "allow refused a call from another address"
    PROXY = (
        "allow refused a call that came through a proxy; if the proxy is yours, name its address in trusted_proxies, "
        "so that the caller's own address counts"
    )
    CERTIFICATE = "client_ca_file refused a call without a certificate that it issued to client_name"
    SECRET = (
        "secret_file refused a call without the secret; give a provider that sends no header of ours the callback "
        "/ussd/NAME/SECRET"
    )
    SIGNATURE = "hmac_key_file refused a call without the right X-Kibubu-Signature"


class ForbiddenError(Exception):
    def __init__(self, refusal: Refusal) -> None:
        super().__init__(refusal.value)
        self.refusal = refusal


@dataclass(frozen=True, slots=True)
class Access:
    """A gateway's guards. A guard that is empty or None is not checked."""

    secret: bytes = field(default=b"", repr=False)
    hmac_key: bytes = field(default=b"", repr=False)
    networks: tuple[Network, ...] | None = None
    client: ClientIdentity | None = None


def admitted(access: Access, gateway: Gateway, call: HttpCall) -> HttpCall:
    """Check the guards, and return the call with the secret removed from its path. Raises ForbiddenError."""
    if access.networks is not None and not is_within(access.networks, call.address):
        raise ForbiddenError(Refusal.PROXY if b"x-forwarded-for" in call.headers else Refusal.ADDRESS)
    if (client := access.client) and not _is_issued_to(client.issuers.certificates, client.name, call.certificate):
        raise ForbiddenError(Refusal.CERTIFICATE)
    if access.hmac_key and not hmac.compare_digest(
        signature(access.hmac_key, gateway.name, call), call.headers.get(SIGNATURE_HEADER, b"").lower()
    ):
        raise ForbiddenError(Refusal.SIGNATURE)
    return _without_secret(access.secret, gateway, call) if access.secret else call


def _without_secret(secret: bytes, gateway: Gateway, call: HttpCall) -> HttpCall:
    path, prefix = call.path.encode(), b"/%s/" % secret
    if hmac.compare_digest((path + b"/")[: len(prefix)], prefix):
        return replace(call, path=path[len(prefix) - 1 :].decode())
    if not hmac.compare_digest(secret, gateway.secret_of(call)):
        raise ForbiddenError(Refusal.SECRET)
    return call


def signature(key: bytes, gateway_name: str, call: HttpCall) -> bytes:
    """Return the hex HMAC-SHA256 of the method, the full path, the query and the body, joined by newlines."""
    path = f"/ussd/{gateway_name}{call.path}"
    signed = b"\n".join((call.method.encode(), path.encode(), call.query, call.body))
    return hmac.new(key, signed, hashlib.sha256).hexdigest().encode()
