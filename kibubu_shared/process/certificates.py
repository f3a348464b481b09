"""Exports metrics about a process's certificates: expiry times, server role checks and trusted CAs.

A CA rotation uses the metrics about trusted CAs to follow its progress.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from pathlib import Path
from typing import Protocol, TypeVar

from cryptography import x509
from prometheus_client import CollectorRegistry
from prometheus_client.core import GaugeMetricFamily, Metric

from kibubu_shared.process.config import ConfigError
from kibubu_shared.process.reloading import Reloadable

ROLES_PROVED = b"# Every server proves its role."  # the same marker line as in kibubu_client/certificates.py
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
