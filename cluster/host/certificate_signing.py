"""Checks certificates against each role's rules, and exchanges signing requests with the operator's own CA."""

from __future__ import annotations

import datetime
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from cluster.host.plan import EXTERNAL, Plan
from cluster.host.plan_state import put
from cluster.host.services import HostError
from kibubu_client.certificates import has_signed
from kibubu_client.channels import ANY_SERVER, name_of
from kibubu_shared.admin.access.certificate_authority import (
    folder_lock,
    key_usage,
    pem_of,
    roles_are_proved,
    write_trusted,
)
from kibubu_shared.admin.access.certificates import SERVER_ROLES, TRUST_DOMAIN, tls_paths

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


def write_requests(plan: Plan) -> list[Path]:
    """Write a request for each certificate that is missing or expires soon, and return all pending requests."""
    with folder_lock(plan.certificates):
        for role, name in plan.certified:
            cert = tls_paths(plan.certificates, role, name).cert
            if not cert.exists() or ends_soon(read_certificates(cert)[0]):
                signing_request(plan, role, name)
    return [path for one in plan.certified if (path := _request_file(plan, *one)).exists()]


def signing_request(plan: Plan, role: str, name: str) -> None:
    """Write a signing request.

    Its key is stored apart from the key in use, so the old certificate works until the new one is imported.
    A missing request file is rewritten for the same key, since the CA may already have it.
    """
    key_file, request_file = _waiting_key(plan, role, name), _request_file(plan, role, name)
    if not key_file.exists():
        request_file.unlink(missing_ok=True)
        put(key_file, pem_of(ec.generate_private_key(ec.SECP256R1())), 0o400)
    if request_file.exists():
        return
    key = load_pem_private_key(key_file.read_bytes(), None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise HostError(f"{key_file} is not a key that Kibubu made: remove it")
    signed = (
        x509.CertificateSigningRequestBuilder()
        .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"{role}/{name}")]))
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(key_usage(signs_certificates=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages_for(role)), critical=False)
        .add_extension(x509.SubjectAlternativeName(names_for(role, name)), critical=False)
        .sign(key, hashes.SHA256())
    )
    put(request_file, signed.public_bytes(Encoding.PEM), 0o644)


def accept_signed(plan: Plan, answers: Sequence[Path], authority: Path | None) -> list[str]:
    """Import all the signed certificates or none, and return their ROLE/NAME. Raises HostError."""
    if plan.file.authority != EXTERNAL:
        raise HostError(f'authority: must be "{EXTERNAL}" in a plan that imports signed certificates')
    ca = plan.certificates / "ca.crt"
    if authority is None and not ca.exists():
        raise HostError("--authority: missing, must be the file of the authority's own certificate")
    with folder_lock(plan.certificates):
        trusted, imported = read_certificates(authority or ca), {}
        for path in answers:
            chain = read_certificates(path)
            owner, key = _owner_of(plan, chain[0], path)
            if rule := broken_rule(chain, trusted, *owner):
                raise HostError(f"{path}: the certificate of {'/'.join(owner)} {rule}; nothing was imported")
            imported[owner] = chain, key
        if authority is not None:
            _check_kept(plan, [one for one in plan.certified if one not in imported], trusted)
            write_trusted(plan.certificates, trusted, proved=not ca.exists() or roles_are_proved(plan.certificates))
        for owner, (chain, key) in imported.items():
            paths = tls_paths(plan.certificates, *owner)
            put(paths.cert, pem_chain(chain), 0o644)
            if key != paths.key:
                _request_file(plan, *owner).unlink(missing_ok=True)
                key.replace(paths.key)
    return ["/".join(owner) for owner in imported]


def _check_kept(plan: Plan, kept: list[tuple[str, str]], trusted: list[x509.Certificate]) -> None:
    for owner in kept:
        cert = tls_paths(plan.certificates, *owner).cert
        if cert.exists() and (rule := broken_rule(read_certificates(cert), trusted, *owner)):
            raise HostError(f"--authority: with it, {cert} {rule}; nothing was imported")


def _owner_of(plan: Plan, certificate: x509.Certificate, path: Path) -> tuple[tuple[str, str], Path]:
    """Return a certificate's (role, name) and key file, found by its public key and not by the file name."""
    for owner in plan.certified:
        for key in (_waiting_key(plan, *owner), tls_paths(plan.certificates, *owner).key):
            if key.exists() and load_pem_private_key(key.read_bytes(), None).public_key() == certificate.public_key():
                return owner, key
    raise HostError(f"{path}: matches no signing request in this folder; nothing was imported")


def pem_chain(chain: Certificates) -> bytes:
    return b"".join(one.public_bytes(Encoding.PEM) for one in chain)


def read_certificates(path: Path) -> list[x509.Certificate]:
    content = path.read_bytes()
    try:
        if b"-----BEGIN" in content:
            return x509.load_pem_x509_certificates(content)
        return [x509.load_der_x509_certificate(content)]
    except ValueError as error:
        raise HostError(f"{path}: must be a certificate, as PEM or DER") from error


def _request_file(plan: Plan, role: str, name: str) -> Path:
    return plan.folder / "requests" / f"{role}-{name}.csr"


def _waiting_key(plan: Plan, role: str, name: str) -> Path:
    return plan.certificates / "requested" / f"{role}-{name}.key"
