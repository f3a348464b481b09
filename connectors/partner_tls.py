"""Defines the TLS settings of a partner: for our calls to it, and for the listener that takes its calls."""

from __future__ import annotations

import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Annotated

from msgspec import Meta

from kibubu_shared.process.addresses import is_loopback
from kibubu_shared.process.config import ConfigError, Table
from kibubu_shared.process.http_client import tls_context
from kibubu_shared.process.settings import Address, OptionalPath, Text, host_and_port


class OutboundTls(Table, frozen=True, forbid_unknown_fields=True):
    ca: Annotated[OptionalPath, "The CA of the partner's server certificate. Without it, public CAs are trusted."] = (
        None
    )
    cert: Annotated[OptionalPath, "The client certificate that the partner requires, followed by its chain."] = None
    key: Annotated[OptionalPath, "The private key of that certificate."] = None

    def load(self, key: str) -> ssl.SSLContext | None:
        """Return the context for calls to the partner, or None for the default one. Raises ConfigError."""
        if self == OutboundTls():
            return None
        if (self.cert is None) != (self.key is None):
            raise ConfigError(f"{key}: needs both cert and key, or neither")
        with _loading(key):
            context = ssl.create_default_context(cafile=self.ca) if self.ca else tls_context()
            if self.cert is not None:
                context.load_cert_chain(self.cert, self.key, password="")  # never prompt for a password
        return context


@dataclass(frozen=True, slots=True)
class Listener:
    address: tuple[str, int]
    tls: ssl.SSLContext | None  # requires a client certificate
    client_names: frozenset[str]


class InboundTls(Table, frozen=True, forbid_unknown_fields=True):
    listen: Annotated[Address, "The address that takes this partner's requests, with mutual TLS."] = ""
    cert: Annotated[OptionalPath, "The server certificate of that address, followed by its chain."] = None
    key: Annotated[OptionalPath, "The private key of that certificate."] = None
    client_ca: Annotated[OptionalPath, "The CA of the partner's client certificate."] = None
    client_names: Annotated[
        tuple[Text, ...],
        Meta(title="a list of texts"),
        "The common names or DNS names of the partner's client certificates. The CA's other certificates are refused.",
    ] = ()

    def load(self, key: str, *, allows_plain: bool) -> Listener | None:
        """Return the listener, or None if the table is empty. Raises ConfigError."""
        if self == InboundTls():
            return None
        if allows_plain and self == InboundTls(self.listen) and is_loopback(host_and_port(self.listen)[0]):
            return Listener(host_and_port(self.listen), None, frozenset())
        if not (self.listen and self.cert and self.key and self.client_ca and self.client_names):
            raise ConfigError(f"{key}: needs listen, cert, key, client_ca and client_names")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.verify_mode = ssl.CERT_REQUIRED
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # The CA need not be a root.
        with _loading(key):
            context.load_cert_chain(self.cert, self.key, password="")
            context.load_verify_locations(self.client_ca)
        return Listener(host_and_port(self.listen), context, frozenset(self.client_names))


@contextmanager
def _loading(key: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise ConfigError(f"{key}: the files must be PEM, and the key must match cert and have no password: "
                          f"{error.strerror}") from error  # fmt: skip
