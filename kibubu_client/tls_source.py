"""Holds the TLS files that a process currently uses. All of its servers and channels share one source.

Files are compared by content, so a swapped symlink or a copy with an old modification time also counts as a change.
"""

from __future__ import annotations

import datetime
import logging
import threading
import weakref
from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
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
    """Any object with the paths `ca`, `cert` and `key`, such as `TlsFiles`."""

    @property
    def ca(self) -> Path: ...
    @property
    def cert(self) -> Path: ...
    @property
    def key(self) -> Path: ...


class TlsSource:
    """The current contents of one set of TLS files, which can be reloaded. The class is thread-safe.

    If the key file is encrypted, pass the decrypted PEM as `key`.
    """

    def __init__(self, files: Files, key: bytes = b"") -> None:
        """Load the files. Raise OSError if one is missing."""
        self.files, self._key = files, key
        self.pems = self._read()
        self.problem = ""  # why the files on disk were rejected; empty if they are in use
        self._lock = threading.Lock()
        self._has_dropped = False  # whether a CA has been removed from the trusted ones
        # Maps each caller's certificate to its ID and trusted CAs. It stays None while there has only ever been one CA.
        self._callers: dict[bytes, tuple[str, set[str]]] | None = {} if len(_ids_in(self.pems.ca)) > 1 else None

    def _read(self) -> Pems:
        cert, ca = _content(self.files.cert, "cert", "certificate"), _content(self.files.ca, "ca", "authority")
        return Pems(ca, cert, self._key or _content(self.files.key, "key", "key"))

    def reload(self) -> None:
        """Load the files if they have changed and are valid. Otherwise keep the current ones and log the problem."""
        with self._lock:
            try:
                if (found := self._read()) != self.pems:
                    check_replacement(self.pems, found, datetime.datetime.now(datetime.UTC))
                    self._use(found)
                self.problem = ""
            except (OSError, ValueError) as error:
                if str(error) != self.problem:
                    _log.warning(
                        "%s was not loaded, and the previous TLS files stay in use: %s", self.files.cert, error
                    )
                self.problem = str(error)

    def _use(self, found: Pems) -> None:
        before, self.pems = self.pems, found
        if (former := _ids_in(before.ca)) != (trusted := _ids_in(found.ca)):
            self._callers = {}
            self._has_dropped |= bool(former - trusted)
        _log.info("reloaded the certificate %s and the CA bundle %s", self.files.cert, self.files.ca)

    def signers(self) -> list[x509.Certificate]:
        """Return the trusted CAs that signed the current certificate. Raise ValueError if a file cannot be parsed."""
        pems = self.pems
        return [*_signers_in(pems.cert, pems.ca)]

    def authorities(self) -> dict[str, bool]:
        """Return the ID of each trusted CA, mapped to whether that CA signed the current certificate."""
        signers = set(map(authority_id, self.signers()))
        return {one: one in signers for one in sorted(_ids_in(self.pems.ca))}

    def callers(self) -> set[tuple[str, str]]:
        """Return (caller ID, CA ID) for each caller seen since the trusted CAs last changed."""
        return {(caller, one) for caller, signers in list((self._callers or {}).values()) for one in signers}

    def distrusts(self, auth_context: Mapping[str, Any]) -> bool:
        """Return whether the CA of this caller has been removed since the TLS handshake.

        Servers check this on every call, because gRPC keeps such a connection open.
        """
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


@lru_cache(maxsize=4)  # Each metrics scrape calls this twice, and verifying a signature is slow.
def _signers_in(cert: bytes, ca: bytes) -> tuple[x509.Certificate, ...]:
    return tuple(signers_of(x509.load_pem_x509_certificates(cert), x509.load_pem_x509_certificates(ca)))


def _ids_in(ca: bytes) -> set[str]:
    try:
        return set(map(authority_id, x509.load_pem_x509_certificates(ca)))
    except ValueError, UnsupportedAlgorithm:
        return set()


def _content(path: Path, setting: str, noun: str) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise type(error)(f"tls.{setting}: cannot read the {noun} file {path}: {error.strerror}") from error


_sources: weakref.WeakValueDictionary[TlsFiles, TlsSource] = weakref.WeakValueDictionary()


def source_of(files: Files) -> TlsSource:
    """Return the process's shared `TlsSource` for these files, after reloading it.

    Raise OSError if the source does not exist yet and a file is missing.
    """
    paths = TlsFiles(files.ca, files.cert, files.key)
    if (source := _sources.get(paths)) is None:
        return _sources.setdefault(paths, TlsSource(paths))
    source.reload()
    return source
