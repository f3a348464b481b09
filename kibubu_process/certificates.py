"""What a process's certificates say, as metrics on which there are alerts: when its own and its authority's end, and
whether it asks the servers that it calls for their role."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Protocol

from cryptography import x509
from prometheus_client import CollectorRegistry, Gauge

from kibubu_process.config import ConfigError

ROLES_PROVED = b"# Every server proves its role."  # as kibubu_client/channels.py looks for it


class TlsFiles(Protocol):
    @property
    def ca(self) -> Path: ...
    @property
    def cert(self) -> Path: ...


def note_certificate(files: TlsFiles, registry: CollectorRegistry) -> None:
    """Raises ConfigError when nobody would accept it. A file that is put in its place counts as soon as it is there."""
    try:
        ends_s, authority_ends_s = _ends_s(files.cert), _authority_ends_s(files)
        checks_roles = ROLES_PROVED in files.ca.read_bytes().splitlines()
    except (OSError, ValueError) as error:
        raise ConfigError(f"tls.cert: {files.cert} is no certificate: {error}") from error
    if ends_s < time.time():
        day = time.strftime("%Y-%m-%d", time.gmtime(ends_s))
        raise ConfigError(f"tls.cert: {files.cert} ended on {day}; no other process would accept it")
    if authority_ends_s < time.time():
        day = time.strftime("%Y-%m-%d", time.gmtime(authority_ends_s))
        raise ConfigError(f"tls.ca: the authority in {files.ca} ended on {day}; renew it (`kibubu certificates renew`)")

    def newest_ends_s() -> float:
        try:
            return _ends_s(files.cert)
        except (OSError, ValueError):
            return ends_s

    def newest_authority_ends_s() -> float:
        try:
            return _authority_ends_s(files)
        except (OSError, ValueError):
            return authority_ends_s

    Gauge(
        "kibubu_certificate_expires_timestamp_seconds", "When this process's certificate ends", registry=registry
    ).set_function(newest_ends_s)
    Gauge(
        "kibubu_authority_expires_timestamp_seconds",
        "When the authority that signed this process's certificate ends",
        registry=registry,
    ).set_function(newest_authority_ends_s)
    Gauge(
        "kibubu_checks_server_role", "1 = since its start this process asks servers for their role", registry=registry
    ).set(checks_roles)


def _ends_s(path: Path) -> float:
    return x509.load_pem_x509_certificate(path.read_bytes()).not_valid_after_utc.timestamp()


def _authority_ends_s(files: TlsFiles) -> float:
    """Where several authorities are trusted, the one that signed counts; if it is not there, the last to end."""
    own = x509.load_pem_x509_certificate(files.cert.read_bytes())
    trusted = x509.load_pem_x509_certificates(files.ca.read_bytes())
    signers = [one for one in trusted if _has_signed(one, own)]
    return max(one.not_valid_after_utc.timestamp() for one in signers or trusted)


def _has_signed(authority: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except Exception:  # of another one, however that shows
        return False
    return True
