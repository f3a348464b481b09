"""The TLS files that a process uses now. All its servers and channels share one source, so that they agree.

Files are compared by content: a swapped link, or a copy that keeps its date, is a change like any other.
"""

from __future__ import annotations

import datetime
import logging
import threading
import weakref
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from cryptography import x509

from kibubu_client.certificates import Pems, check_replacement, signers_of

_CALLERS_REMEMBERED_MAX = 1_024
_log = logging.getLogger("kibubu.client")


@dataclass(frozen=True, slots=True)
class TlsFiles:
    ca: Path
    cert: Path
    key: Path


class Files(Protocol):
    """TlsFiles, or whatever has the same three."""

    @property
    def ca(self) -> Path: ...
    @property
    def cert(self) -> Path: ...
    @property
    def key(self) -> Path: ...


class TlsSource:
    """Thread-safe. `key`: the private key as PEM, where its file is encrypted."""

    def __init__(self, files: Files, key: bytes = b"") -> None:
        """Raises OSError when a file is missing."""
        self.files, self._key = files, key
        self.pems = self._read()
        self.problem = ""  # why the files that are there are not the ones in use
        self._lock = threading.Lock()
        self._distrusted: dict[bytes, bool] | None = None  # by caller; None until the authorities change

    def _read(self) -> Pems:
        cert, ca = _content(self.files.cert, "cert", "certificate"), _content(self.files.ca, "ca", "authority")
        return Pems(ca, cert, self._key or _content(self.files.key, "key", "key"))

    def reload(self) -> None:
        """Takes up the files if they have changed and are good."""
        with self._lock:
            try:
                if (found := self._read()) != self.pems:
                    check_replacement(self.pems, found, datetime.datetime.now(datetime.UTC))
                    self._take_up(found)
                self.problem = ""
            except (OSError, ValueError) as error:
                if str(error) != self.problem:
                    _log.warning("%s is not taken up, and the former files stay in use: %s", self.files.cert, error)
                self.problem = str(error)

    def _take_up(self, found: Pems) -> None:
        before, self.pems = self.pems, found
        if found.ca != before.ca:
            self._distrusted = {}
        _log.info("%s and the authorities in %s are taken up anew", self.files.cert, self.files.ca)

    def signers(self) -> list[x509.Certificate]:
        """The trusted authorities behind the certificate in use. Raises ValueError."""
        pems = self.pems
        return signers_of(x509.load_pem_x509_certificates(pems.cert), x509.load_pem_x509_certificates(pems.ca))

    def distrusts(self, auth_context: Mapping[str, Any]) -> bool:
        """Whether a caller's authority was dropped after its handshake. Servers ask at every call, because gRPC keeps
        such a connection open."""
        remembered = self._distrusted
        if remembered is None:
            return False
        pem = b"".join((*auth_context["x509_pem_cert"], *auth_context.get("x509_pem_cert_chain", ())))
        verdict = remembered.get(pem)
        if verdict is None:
            if len(remembered) >= _CALLERS_REMEMBERED_MAX:
                remembered.clear()
            chain, trusted = x509.load_pem_x509_certificates(pem), x509.load_pem_x509_certificates(self.pems.ca)
            verdict = remembered[pem] = not signers_of(chain, trusted)
        return verdict


def _content(path: Path, setting: str, noun: str) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise type(error)(f"tls.{setting}: {path} is no {noun}: {error.strerror}") from error


_sources: weakref.WeakValueDictionary[TlsFiles, TlsSource] = weakref.WeakValueDictionary()


def source_of(files: Files) -> TlsSource:
    """The process's source of these files, up to date. Raises OSError when it is the first and a file is missing."""
    paths = TlsFiles(files.ca, files.cert, files.key)
    if (source := _sources.get(paths)) is None:
        return _sources.setdefault(paths, TlsSource(paths))
    source.reload()
    return source
