"""Exports metrics about a process's certificates, and handles the `[https]` table of an edge that terminates TLS.

The metrics are expiry times, server role checks and trusted CAs. The table's files are reloaded while the edge runs.

A CA rotation uses the metrics about trusted CAs to follow its progress.
"""

from __future__ import annotations

import datetime
import logging
import ssl
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Annotated, Any, Protocol, TypeVar

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID
from prometheus_client import CollectorRegistry
from prometheus_client.core import GaugeMetricFamily, Metric

from kibubu_shared.process.config import ConfigError, Table
from kibubu_shared.process.reloading import Reloadable
from kibubu_shared.process.settings import OptionalPath

ROLES_PROVED = b"# Every server proves its role."  # the same marker line as in kibubu_client/certificates.py
_log = logging.getLogger("kibubu.process")
_Form_co = TypeVar("_Form_co", covariant=True)


class _Pair(Protocol[_Form_co]):
    @property
    def ca(self) -> _Form_co: ...
    @property
    def cert(self) -> _Form_co: ...


class TlsSource(Reloadable, Protocol):
    """The interface of `TlsSource` in kibubu_client/tls_source.py."""

    @property
    def files(self) -> _Pair[Path]: ...
    @property
    def pems(self) -> _Pair[bytes]: ...
    def signers(self) -> list[x509.Certificate]: ...
    def authorities(self) -> dict[str, bool]: ...
    def callers(self) -> set[tuple[str, str]]: ...


def note_certificate(source: TlsSource, registry: CollectorRegistry) -> None:
    """Register the certificate metrics.

    Raise ConfigError if the certificate is invalid, or it or its CA has expired.
    """
    files = source.files
    try:
        ends_s, authority_ends_s = _ends_s(source), _authority_ends_s(source)
    except ValueError as error:
        raise ConfigError(f"tls.cert: {files.cert} is not a valid certificate: {error}") from error
    if ends_s < time.time():
        day = time.strftime("%Y-%m-%d", time.gmtime(ends_s))
        raise ConfigError(f"tls.cert: {files.cert} expired on {day}, so no other process would accept it; renew it")
    if authority_ends_s < time.time():
        day = time.strftime("%Y-%m-%d", time.gmtime(authority_ends_s))
        raise ConfigError(
            f"tls.ca: the CA certificate in {files.ca} expired on {day}; renew it (`kibubu certificate renew`)"
        )
    registry.register(_Collector(source))


class _Collector:
    def __init__(self, source: TlsSource) -> None:
        self._source = source

    def collect(self) -> Iterable[Metric]:
        source = self._source
        yield GaugeMetricFamily(
            "kibubu_certificate_expires_timestamp_seconds", "Expiry time of this process's certificate", _ends_s(source)
        )
        yield GaugeMetricFamily(
            "kibubu_authority_expires_timestamp_seconds",
            "Expiry time of the CA that signed this process's certificate",
            _authority_ends_s(source),
        )
        checks_roles = ROLES_PROVED in source.pems.ca.splitlines()
        yield GaugeMetricFamily("kibubu_checks_server_role", "1 if this process verifies servers' roles", checks_roles)
        trusted = GaugeMetricFamily(
            "kibubu_authority_info", "Each trusted CA; 1 if it signed this process's certificate", labels=["authority"]
        )
        for authority, has_signed in source.authorities().items():
            trusted.add_metric([authority], has_signed)
        yield trusted
        callers = GaugeMetricFamily(
            "kibubu_caller_info",
            "Each client that has called since the trusted CAs changed",
            labels=["caller", "authority"],
        )
        for labels in sorted(source.callers()):
            callers.add_metric(labels, 1)
        yield callers


def _ends_s(source: TlsSource) -> float:
    return x509.load_pem_x509_certificate(source.pems.cert).not_valid_after_utc.timestamp()


def _authority_ends_s(source: TlsSource) -> float:
    """Return when the CA that signed the certificate expires. If no trusted CA signed it, return the latest expiry."""
    authorities = source.signers() or x509.load_pem_x509_certificates(source.pems.ca)
    return max(one.not_valid_after_utc.timestamp() for one in authorities)


class Https(Table, frozen=True, forbid_unknown_fields=True):
    cert: Annotated[OptionalPath, "The HTTPS certificate, followed by its chain."] = None
    key: Annotated[OptionalPath, "The private key of the HTTPS certificate."] = None


class Issuers:
    """The CAs that issue one group of clients' certificates. A `ServerContext` reloads them."""

    def __init__(self, file: Path) -> None:
        """Load the CA certificates from `file`. Raise OSError or ValueError if it is unreadable or invalid."""
        self.file, self.certificates = file, _certificates_in(file)


class ServerContext(ssl.SSLContext):
    """An SSL context that gives each new connection the newest valid TLS files, and leaves open connections alone.

    Each reload builds a new inner context. Loading into the one in use would break it if the key did not match, and
    could never remove a CA.
    """

    problem = ""  # why the files on disk were rejected; empty if they are in use

    def load(self, cert: Path, key: Path, issuers: Sequence[Issuers]) -> None:
        """Load the certificate, key and client CAs. Raise OSError or ValueError if they are unreadable or invalid."""
        self._cert, self._key, self._issuers = cert, key, issuers
        self._use(self._read())

    def wrap_bio(self, *args: Any, **options: Any) -> ssl.SSLObject:
        return self._newest.wrap_bio(*args, **options)

    def reload(self) -> None:
        try:
            if (found := self._read()) != self._in_use:
                _check_usable(_certificates_in(self._cert)[0])
                self._use(found)
                _log.info("reloaded the HTTPS certificate %s and the CAs for client certificates", self._cert)
            self.problem = ""
        except (OSError, ValueError, x509.InvalidVersion, x509.DuplicateExtension) as error:
            if (problem := f"https: {error}") != self.problem:
                _log.warning("%s was not loaded, and the previous TLS files stay in use: %s", self._cert, problem)
            self.problem = problem

    def _read(self) -> list[bytes]:
        return [path.read_bytes() for path in (self._cert, self._key, *(one.file for one in self._issuers))]

    def _use(self, found: list[bytes]) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self._cert, self._key, password="")  # never prompt for a password
        ends_s = _certificates_in(self._cert)[0].not_valid_after_utc.timestamp()
        trusted = {one: _certificates_in(one.file) for one in self._issuers}
        if der := b"".join(one.public_bytes(Encoding.DER) for several in trusted.values() for one in several):
            context.load_verify_locations(cadata=der)
            context.verify_mode = ssl.CERT_OPTIONAL  # clients without a certificate use the same port
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # an issuer need not be a root
        if self._read() != found:
            raise ValueError("the files changed while they were read")
        for issuers, certificates in trusted.items():
            issuers.certificates = certificates
        self._newest: ssl.SSLContext = context
        self._in_use: list[bytes] = found
        self.ends_s: float = ends_s


def server_context(table: Https, issuers: Sequence[Issuers] = ()) -> ServerContext | None:
    """Return the SSL context for an `[https]` table, or None if the table is empty. Raise ConfigError if it is invalid.

    With `issuers`, clients are asked for a certificate.
    """
    if table == Https():
        return None
    if table.cert is None or table.key is None:
        raise ConfigError("https: needs both cert and key")
    context = ServerContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        context.load(table.cert, table.key, issuers)
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise ConfigError(f"https: cert and key must be a pair in PEM, without a password: {reason}") from error
    return context


def _certificates_in(file: Path) -> tuple[x509.Certificate, ...]:
    pem = file.read_bytes()
    if not 0 < pem.count(b"-----BEGIN CERTIFICATE-----") == pem.count(b"-----END CERTIFICATE-----"):
        raise ValueError(f"{file} must hold whole certificates in PEM")
    return tuple(x509.load_pem_x509_certificates(pem))


def _check_usable(certificate: x509.Certificate) -> None:
    begins, ends = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if not begins <= datetime.datetime.now(datetime.UTC) <= ends:
        raise ValueError(f"cert is valid only from {begins:%Y-%m-%d %H:%M} to {ends:%Y-%m-%d %H:%M} UTC")
    for one in certificate.extensions:
        if isinstance(one.value, x509.ExtendedKeyUsage) and ExtendedKeyUsageOID.SERVER_AUTH not in one.value:
            raise ValueError("cert must allow server usage")
