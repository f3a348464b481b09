"""How every process of the project calls another: one table of options, so that no caller lacks what the others have,
and one way to know the server.

Each server's certificate names its role (`node.kibubu`, `fraud.kibubu`), and a caller asks for the role it wants. It
does so once the file of trusted authorities says that servers can: the line ROLES_PROVED, put there when the last
server has a certificate with its role. Until then any certificate that names `kibubu` passes, and the log says so.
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


# A server ends a connection that it thinks is pinged too often. Nodes take a ping each 5 s while a call runs; sidecars
# of release 0.1.0 one in 5 minutes, unless they have answered something since the last one: so whoever keeps a
# connection to a sidecar also asks it something within KEEPALIVE_S (node/service/fraud/client.py).
_EVERY = {
    "grpc.enable_retries": 0,  # whoever calls knows what may be sent again
    "grpc.initial_reconnect_backoff_ms": 50,
    "grpc.min_reconnect_backoff_ms": 200,  # for a whole handshake, too
    "grpc.max_reconnect_backoff_ms": 500,
    "grpc.keepalive_time_ms": int(KEEPALIVE_S * 1_000),
    "grpc.keepalive_timeout_ms": 2_000,  # also for bytes that nobody acknowledges
    "grpc.max_receive_message_length": 16 * _MIB,
    "grpc.max_send_message_length": 16 * _MIB,
}
_OWN_CONNECTION = {"grpc.use_local_subchannel_pool": 1}  # a new channel is a new connection
TO_NODE = Callee(NODE, _EVERY)
COMMAND_TO_NODE = Callee(NODE, _EVERY | _OWN_CONNECTION | {"grpc.min_reconnect_backoff_ms": 50})
COMMAND_TO_SIDECAR = Callee(FRAUD, COMMAND_TO_NODE.options)
TO_SIDECAR = Callee(
    FRAUD, _EVERY | _OWN_CONNECTION | {"grpc.min_reconnect_backoff_ms": 500, "grpc.client_idle_timeout_ms": _NEVER_MS}
)
TO_PEER = Callee(
    NODE,
    _EVERY
    | _OWN_CONNECTION
    | {
        "grpc.min_reconnect_backoff_ms": 1_000,
        "grpc.keepalive_time_ms": 2_000,
        "grpc.http2.max_pings_without_data": 0,
        "grpc.max_receive_message_length": 4_096,  # a peer that is called only says hello
        "grpc.max_send_message_length": -1,  # the links bound their frames themselves
    },
)


class Shown:
    """The certificate, key and trusted authorities that one channel or server was made with. `key`: the private key as
    PEM, where the file is encrypted."""

    def __init__(self, files: Files, key: bytes = b"") -> None:
        """Raises OSError when a file is missing."""
        self._source = TlsSource(files, key) if key else source_of(files)
        self._follow()

    @property
    def is_outdated(self) -> bool:
        """Whether the process has taken up other files since. It reads no file."""
        return self._pems is not self._source.pems

    def renew(self) -> bool:
        """Reads the files; True if other ones are in use now."""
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
        """Channel options for the callee. `name`: what its certificate must name instead of its role."""
        return (
            ("grpc.ssl_target_name_override", name or server_name(self.ca, callee.role)),
            ("grpc.enable_http_proxy", int(uses_proxy())),
            *callee.options.items(),
        )


_warned: set[str] = set()


def server_name(ca: bytes, role: str) -> str:
    """What a server's certificate must name, by the file of trusted authorities."""
    if ROLES_PROVED in ca.splitlines():
        return name_of(role)
    if role not in _warned:
        _warned.add(role)
        _log.warning("the role of %s servers is not checked: any certificate of this cluster passes for theirs", role)
    return ANY_SERVER


def server_credentials(files: Files) -> grpc.ServerCredentials:
    """For callers with a certificate of the same authority alone. Replaced files count from the next connection on.
    Raises OSError when one is missing."""
    shown = Shown(files)

    def configuration() -> grpc.ServerCertificateConfiguration:
        return grpc.ssl_server_certificate_configuration([(shown.key, shown.cert)], root_certificates=shown.ca)

    def renewed() -> Any:  # None = as before, which the stubs leave out
        return configuration() if shown.renew() else None

    return grpc.dynamic_ssl_server_credentials(configuration(), renewed, require_client_authentication=True)
