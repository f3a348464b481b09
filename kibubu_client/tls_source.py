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
from cryptography.exceptions import UnsupportedAlgorithm

from kibubu_client.certificates import Pems, authority_id, caller_id, check_replacement, holder_of, signers_of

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
        self._has_dropped = False  # whether an authority that was trusted no longer is
        # By certificate, each caller's id and trusted signers; None while there has only ever been one authority.
        self._callers: dict[bytes, tuple[str, set[str]]] | None = {} if len(_ids_in(self.pems.ca)) > 1 else None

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
        if (former := _ids_in(before.ca)) != (trusted := _ids_in(found.ca)):
            self._callers = {}
            self._has_dropped |= bool(former - trusted)
        _log.info("%s and the authorities in %s are taken up anew", self.files.cert, self.files.ca)

    def signers(self) -> list[x509.Certificate]:
        """The trusted authorities behind the certificate in use. Raises ValueError."""
        pems = self.pems
        return signers_of(x509.load_pem_x509_certificates(pems.cert), x509.load_pem_x509_certificates(pems.ca))

    def authorities(self) -> dict[str, bool]:
        """The ids of the trusted ones, and whether each has signed the certificate in use."""
        signers = set(map(authority_id, self.signers()))
        return {one: one in signers for one in sorted(_ids_in(self.pems.ca))}

    def callers(self) -> set[tuple[str, str]]:
        """The ids of who has called since the authorities changed, and of the authority of each."""
        return {(caller, one) for caller, signers in list((self._callers or {}).values()) for one in signers}

    def distrusts(self, auth_context: Mapping[str, Any]) -> bool:
        """Whether a caller's authority was dropped after its handshake. Servers ask at every call, because gRPC keeps
        such a connection open."""
        callers = self._callers
        if callers is None:
            return False
        pem = b"".join((*auth_context["x509_pem_cert"], *auth_context.get("x509_pem_cert_chain", ())))
        if (caller := callers.get(pem)) is None:
            if len(callers) >= _CALLERS_REMEMBERED_MAX:
                callers.clear()
            chain = x509.load_pem_x509_certificates(pem)
            signers = signers_of(chain, x509.load_pem_x509_certificates(self.pems.ca))
            caller = callers[pem] = caller_id("/".join(holder_of(chain[0]))), set(map(authority_id, signers))
        return self._has_dropped and not caller[1]


def _ids_in(ca: bytes) -> set[str]:
    try:
        return set(map(authority_id, x509.load_pem_x509_certificates(ca)))
    except (ValueError, UnsupportedAlgorithm):
        return set()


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
