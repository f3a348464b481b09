"""Issues a cluster's certificates: one for each process and person, all signed by one certificate authority.

Each certificate carries its role in a URI SAN, `spiffe://kibubu/<role>/<name>`, so a server can authorise a caller
without a password. Servers also carry the role as a DNS name, so a caller can verify whom it reached. An operator may
supply certificates of the same form from their own CA.
"""

from __future__ import annotations

import datetime
import ipaddress
import secrets
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from kibubu_client.channels import ANY_SERVER, FRAUD, NODE, name_of
from kibubu_shared.admin.access import certificate_authority
from kibubu_shared.admin.access.certificate_authority import (
    CertificateAuthority,
    CertificateError,
    certificate_builder,
    folder_lock,
    key_usage,
    pem_of,
    write_atomically,
)
from kibubu_shared.admin.vocabulary import CONSOLE_ROLES
from kibubu_shared.process.key_formats import MASTER_KEY_BYTES

TRUST_DOMAIN = "kibubu"
ROLES = (
    "edge", "operator", "outbox", "review", "node", "fraud", "prometheus", "api", "connector",
    *CONSOLE_ROLES,
)  # fmt: skip
SERVER_ROLES = (NODE, FRAUD)  # Only these roles get server certificates.
PIN_KEY_BYTES = 32
INDEX_KEY, INDEX_KEY_BYTES = "index.key", 32
SESSION_KEY_BYTES = 32
_VALID_DAYS = 825
_RENEW_BEFORE = datetime.timedelta(days=30)
_CLOCK_SKEW = datetime.timedelta(hours=1)


@dataclass(frozen=True, slots=True)
class TlsPaths:
    ca: Path
    cert: Path
    key: Path


def tls_paths(folder: Path, role: str, name: str) -> TlsPaths:
    return TlsPaths(folder / "ca.crt", folder / f"{role}-{name}.crt", folder / f"{role}-{name}.key")


def ensure_certificates(folder: Path, wanted: list[tuple[str, str]]) -> list[str]:
    """Issue each wanted (role, name) certificate that is missing, expires soon or lacks a name, and return their names.

    Valid certificates are kept. The CA is created if the folder has none. Raises CertificateError if it cannot sign.
    """
    with folder_lock(folder):
        if not (folder / "ca.crt").exists():
            certificate_authority.make(folder, _now())
        signers = [one for one in certificate_authority.trusted(folder) if one.not_valid_after_utc > _now()]
        missing = [(role, name) for role, name in wanted if not _is_good(tls_paths(folder, role, name), signers, role)]
        for role, name in missing:
            _issue(certificate_authority.signing_authority(folder, _now()), tls_paths(folder, role, name), role, name)
    return [f"{role}/{name}" for role, name in missing]


def renew_authority(folder: Path) -> datetime.datetime:
    """Renew the CA if needed, so that it outlasts any certificate it signs, and return its expiry.

    Raises CertificateError if it cannot be renewed.
    """
    with folder_lock(folder):
        return certificate_authority.renew(folder, _now(), datetime.timedelta(days=_VALID_DAYS) + _RENEW_BEFORE)


def require_server_roles(folder: Path) -> None:
    """Make clients refuse servers whose certificate does not name their role. Call this only once all servers' do."""
    with folder_lock(folder):
        certificate_authority.write_trusted(folder, certificate_authority.trusted(folder), proved=True)


def renew(paths: TlsPaths, role: str, name: str, earliest: datetime.datetime) -> None:
    """Replace a certificate and its key. The new certificate's validity starts no earlier than `earliest`."""
    folder = paths.ca.parent
    with folder_lock(folder):
        _issue(certificate_authority.signing_authority(folder, _now()), paths, role, name, earliest=earliest)


def reissue(folder: Path, cert: Path, role: str, name: str) -> None:
    """Reissue a certificate for the same key, for keys that only their owner can decrypt."""
    former = x509.load_pem_x509_certificate(cert.read_bytes())
    with folder_lock(folder):
        signer = certificate_authority.signing_authority(folder, _now())
        write_atomically(cert, _signed(signer, former.public_key(), role, name, former.not_valid_before_utc), 0o644)


def issue_with_password(folder: Path, own: Path, role: str, name: str, password: str) -> None:
    """Issue a person's certificate into the folder `own`, with its private key encrypted by the password."""
    ensure_certificates(folder, [])
    own.mkdir(parents=True, exist_ok=True, mode=0o700)
    paths = TlsPaths(folder / "ca.crt", own / f"{name}.crt", own / f"{name}.key")
    with folder_lock(folder):
        _issue(certificate_authority.signing_authority(folder, _now()), paths, role, name, password.encode())


def ensure_pin_key(path: Path) -> None:
    if not path.exists():
        write_secret(path, secrets.token_bytes(PIN_KEY_BYTES))


def ensure_master_key(path: Path) -> None:
    if not path.exists():
        write_secret(path, secrets.token_bytes(MASTER_KEY_BYTES))


def ensure_session_key(path: Path) -> None:
    """Create the key that encrypts USSD sessions, if it is missing. Edges that share sessions must share this key."""
    if not path.exists():
        write_secret(path, secrets.token_bytes(SESSION_KEY_BYTES))


def ensure_index_key(folder: Path) -> None:
    """Create the key that encrypts the names in the console's search index, if it is missing."""
    if not (folder / INDEX_KEY).exists():
        write_secret(folder / INDEX_KEY, secrets.token_hex(INDEX_KEY_BYTES).encode())


def write_secret(path: Path, content: bytes) -> None:
    """Atomically write a file that only its owner can ever read."""
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_atomically(path, content, 0o400)


def _now() -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC)


def _issue(
    by: CertificateAuthority, paths: TlsPaths, role: str, name: str, password: bytes = b"", *,
    earliest: datetime.datetime | None = None,
) -> None:  # fmt: skip
    if role not in ROLES:
        raise CertificateError(f"role must be one of {', '.join(ROLES)}, is {role!r}")
    key = ec.generate_private_key(ec.SECP256R1())
    certificate = _signed(by, key.public_key(), role, name, earliest)
    write_secret(paths.key, pem_of(key, password))
    write_atomically(paths.cert, certificate, 0o644)


def _signed(
    by: CertificateAuthority, key: CertificatePublicKeyTypes, role: str, name: str, earliest: datetime.datetime | None
) -> bytes:
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"{role}/{name}")])
    names: list[x509.GeneralName] = [x509.UniformResourceIdentifier(f"spiffe://{TRUST_DOMAIN}/{role}/{name}")]
    usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
    if role in SERVER_ROLES:
        names += [x509.DNSName(server) for server in _server_names(role)]
        names.append(x509.IPAddress(ipaddress.ip_address("127.0.0.1")))
        usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
    now, issuer = _now(), by.certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    begins = max(now - _CLOCK_SKEW, earliest or now - _CLOCK_SKEW)
    certificate = (
        certificate_builder(subject, by.certificate.subject, key, begins, now + datetime.timedelta(days=_VALID_DAYS))
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(key_usage(signs_certificates=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(issuer), critical=False)
        .sign(by.key, hashes.SHA256())
    )
    return certificate.public_bytes(serialization.Encoding.PEM)


def _server_names(role: str) -> list[str]:
    """Return the DNS names for a role's certificate. Clients of release 0.1.0 check the name common to all servers."""
    return ["localhost", ANY_SERVER, name_of(role)] if role in SERVER_ROLES else []


def _is_good(paths: TlsPaths, signers: list[x509.Certificate], role: str) -> bool:
    if not (paths.cert.exists() and paths.key.exists()):
        return False
    certificate = x509.load_pem_x509_certificate(paths.cert.read_bytes())
    if not any(_is_signed_by(certificate, one) for one in signers):
        return False
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    if names.get_values_for_type(x509.DNSName) != _server_names(role):
        return False
    key = serialization.load_pem_private_key(paths.key.read_bytes(), password=None)
    return key.public_key() == certificate.public_key() and certificate.not_valid_after_utc > _now() + _RENEW_BEFORE


def _is_signed_by(certificate: x509.Certificate, signer: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(signer)
    except Exception:  # Any failure means that another CA signed it.
        return False
    return True
