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
from pathlib import Path
from typing import Any, Protocol

import grpc
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

ROLES_PROVED = b"# Every server proves its role."  # a line of the authorities' file, outside its certificates
ANY_SERVER = "kibubu"  # in every server's certificate
NODE, FRAUD = "node", "fraud"  # the roles that serve
KEEPALIVE_S = 10.0
_MIB = 1 << 20
_NEVER_MS = 2**31 - 1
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
    """A process's certificate, key and trusted authorities, whose files may be replaced while it runs. `key`: the
    private key as PEM, where the file is encrypted; then the files are never reloaded."""

    def __init__(self, files: Files, key: bytes = b"") -> None:
        """Raises OSError when a file is missing."""
        self._files, self._is_fixed = files, bool(key)
        self._seen = self._state()
        self.ca, self.cert, self.key = files.ca.read_bytes(), files.cert.read_bytes(), key or files.key.read_bytes()

    def renew(self) -> bool:
        """Reloads the files; True if they changed. Files that do not match are still being replaced, and are
        ignored."""
        try:
            state = self._state()
            if self._is_fixed or state == self._seen:
                return False
            ca, cert, key = (path.read_bytes() for path in (self._files.ca, self._files.cert, self._files.key))
            x509.load_pem_x509_certificates(ca)
            if load_pem_private_key(key, None).public_key() != x509.load_pem_x509_certificate(cert).public_key():
                return False
        except (OSError, ValueError, TypeError):
            return False
        self._seen, self.ca, self.cert, self.key = state, ca, cert, key
        _log.info("the certificate %s was replaced, and is read anew", self._files.cert)
        return True

    def _state(self) -> tuple[tuple[int, int], ...]:
        found = [path.stat() for path in (self._files.ca, self._files.cert, self._files.key)]
        return tuple((one.st_ino, one.st_mtime_ns) for one in found)

    def channel_credentials(self) -> grpc.ChannelCredentials:
        return grpc.ssl_channel_credentials(self.ca, private_key=self.key, certificate_chain=self.cert)

    def options(self, callee: Callee, name: str = "") -> tuple[tuple[str, Any], ...]:
        """Channel options for the callee. `name`: what its certificate must name instead of its role."""
        return (("grpc.ssl_target_name_override", name or server_name(self.ca, callee.role)), *callee.options.items())


def name_of(role: str) -> str:
    """The name that the callee's certificate must have."""
    return f"{role}.{ANY_SERVER}"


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
