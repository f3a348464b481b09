"""Defines the gRPC channel options and TLS credentials that every Kibubu process uses to call another.

Each server's certificate names its role (`node.kibubu`, `fraud.kibubu`), and a client requires the role that it wants
to reach. The client does so only once the CA bundle contains the line `ROLES_PROVED`, which is added when every server
has a certificate with its role. Until then, any certificate that names `kibubu` is accepted, and a warning is logged.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import grpc

from kibubu_client.certificates import ANY_SERVER as ANY_SERVER
from kibubu_client.certificates import FRAUD as FRAUD
from kibubu_client.certificates import NODE as NODE
from kibubu_client.certificates import ROLES_PROVED as ROLES_PROVED
from kibubu_client.certificates import name_of as name_of
from kibubu_client.proxies import uses_proxy
from kibubu_client.tls_source import Files as Files
from kibubu_client.tls_source import TlsFiles as TlsFiles
from kibubu_client.tls_source import TlsSource, source_of

KEEPALIVE_S = 10.0
_MIB = 1 << 20
_NEVER_MS = 2**31 - 1
_log = logging.getLogger("kibubu.client")


@dataclass(frozen=True, slots=True)
class Callee:
    role: str
    options: Mapping[str, int]


# A server closes a connection that sends keepalive pings too often. Nodes accept one every 5 s during a call. Fraud
# sidecars of release 0.1.0 accept one in 5 minutes, unless they have sent a response since the last ping. A process
# that stays connected to a sidecar therefore also calls it at least every KEEPALIVE_S (see
# node/service/fraud/client.py).
_EVERY = {
    "grpc.enable_retries": 0,  # only the caller knows which calls are safe to retry
    "grpc.initial_reconnect_backoff_ms": 50,
    "grpc.min_reconnect_backoff_ms": 200,  # this also limits the time for a handshake
    "grpc.max_reconnect_backoff_ms": 500,
    "grpc.dns_min_time_between_resolutions_ms": 1_000,  # a restarted container may have a new address
    "grpc.keepalive_time_ms": int(KEEPALIVE_S * 1_000),
    "grpc.keepalive_timeout_ms": 2_000,  # this also limits the wait for unacknowledged data
    "grpc.max_receive_message_length": 16 * _MIB,
    "grpc.max_send_message_length": 16 * _MIB,
}
_OWN_CONNECTION = {"grpc.use_local_subchannel_pool": 1}  # each channel gets its own connection
TO_NODE = Callee(NODE, _EVERY)
# A status probe asks each node only once, so a shorter limit for the handshake would report a busy node as down.
COMMAND_TO_NODE = Callee(NODE, _EVERY | _OWN_CONNECTION | {"grpc.min_reconnect_backoff_ms": 1_000})
COMMAND_TO_SIDECAR = Callee(FRAUD, COMMAND_TO_NODE.options)
TO_SIDECAR = Callee(
    FRAUD, _EVERY | _OWN_CONNECTION | {"grpc.min_reconnect_backoff_ms": 500, "grpc.client_idle_timeout_ms": _NEVER_MS}
)
_PEER = {
    "grpc.keepalive_time_ms": 2_000,
    "grpc.http2.max_pings_without_data": 0,
    "grpc.max_receive_message_length": 4_096,  # the called peer sends only a greeting
    "grpc.max_send_message_length": -1,  # peer links limit their own frame size
}
TO_PEER = Callee(NODE, _EVERY | _OWN_CONNECTION | {"grpc.min_reconnect_backoff_ms": 1_000} | _PEER)


class TlsIdentity:
    """The certificate, private key and trusted CAs with which one channel or server was created.

    If the key file is encrypted, pass the decrypted PEM as `key`.
    """

    def __init__(self, files: Files, key: bytes = b"") -> None:
        """Load the TLS files. Raise OSError if one is missing."""
        self._source = TlsSource(files, key) if key else source_of(files)
        self._follow()

    @property
    def is_outdated(self) -> bool:
        """Return whether the process has loaded newer TLS files than these. This reads no file."""
        return self._pems is not self._source.pems

    def renew(self) -> bool:
        """Read the TLS files again, and return True if this object has switched to new ones."""
        self._source.reload()
        if not self.is_outdated:
            return False
        self._follow()
        return True

    def _follow(self) -> None:
        pems = self._pems = self._source.pems
        self.ca, self.cert, self.key = pems.ca, pems.cert, pems.key

    def channel_credentials(self) -> grpc.ChannelCredentials:
        return grpc.ssl_channel_credentials(self.ca, private_key=self.key, certificate_chain=self.cert)

    def options(self, callee: Callee, name: str = "") -> tuple[tuple[str, Any], ...]:
        """Return the channel options for `callee`. If `name` is given, the server must prove it instead of its role."""
        return (
            ("grpc.ssl_target_name_override", name or server_name(self.ca, callee.role)),
            ("grpc.enable_http_proxy", int(uses_proxy())),
            *callee.options.items(),
        )


_warned: set[str] = set()


def server_name(ca: bytes, role: str) -> str:
    """Return the name that a server's certificate must contain, which depends on the marker line in the CA bundle."""
    if ROLES_PROVED in ca.splitlines():
        return name_of(role)
    if role not in _warned:
        _warned.add(role)
        _log.warning(
            "the identity of %s servers is only partly checked: any server certificate of this cluster is "
            "accepted, whatever its role",
            role,
        )
    return ANY_SERVER


def server_credentials(files: Files) -> grpc.ServerCredentials:
    """Return server credentials that accept only clients with a certificate from a trusted CA.

    Replaced TLS files apply from the next connection. Raise OSError if a file is missing.
    """
    identity = TlsIdentity(files)

    def configuration() -> grpc.ServerCertificateConfiguration:
        return grpc.ssl_server_certificate_configuration([(identity.key, identity.cert)], root_certificates=identity.ca)

    def renewed() -> Any:  # None keeps the current files; gRPC's type stubs omit this
        return configuration() if identity.renew() else None

    return grpc.dynamic_ssl_server_credentials(configuration(), renewed, require_client_authentication=True)
