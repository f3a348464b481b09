"""Authorises each gRPC call by the role in the caller's certificate, before the handler sees the request.

Connections use mutual TLS, in which both sides present a certificate from the operator's own CA.

An edge is exposed to outside networks, so it may do only what a phone may. It cannot create money, read ID documents or
administer nodes.

The check also identifies the person behind a call, so that its writes are attributed in the audit log (audit.py).
"""

from __future__ import annotations

import inspect
import logging
import unicodedata
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import grpc
from kibubu.streams.v1 import streams_pb2

from kibubu_client import reasons
from kibubu_client.channels import TlsFiles, server_credentials
from kibubu_client.streams import ACCEPTED_KEY
from kibubu_shared.process.grpc_server import GrpcServer
from kibubu_shared.process.memory import port_options
from node.ledger.records import BATCH_TRANSFERS_MAX, TRANSFER
from node.service.rpc.audit import Actor, write_for
from node.service.rpc.edge_limits import EdgeLimiter
from node.service.rpc.errors import NOT_APPLIED_KEY
from node.service.rpc.roles import BUSINESS, STAFF, roles_allowed

_log = logging.getLogger("kibubu.service")
SPIFFE_PREFIX = "spiffe://kibubu/"
MESSAGE_BYTES_MAX = BATCH_TRANSFERS_MAX * TRANSFER.itemsize + 64 * 1_024
STREAMS_PER_CONNECTION_MAX = 1_024
# How many calls of one method, from all connections, may wait for a busy event loop before gRPC cancels further ones.
# By default gRPC starts cancelling at random from 1,000 calls, which is fewer than one connection may send.
CALLS_ARRIVED_MAX = 3 * STREAMS_PER_CONNECTION_MAX
PERSONS = STAFF | {"operator", "auditor", BUSINESS}  # the other roles belong to processes
# These act on one node and write no log entry, so the node's own log names the person.
NODE_ACTIONS = frozenset({"Begin", "MoveToArchive", "TransferLeadership"})
AuthContext = Mapping[str, Any]  # gRPC's description of the caller: names mapped to lists of bytes

STREAMS_SERVICE: str = streams_pb2.DESCRIPTOR.services_by_name["StreamsService"].full_name
_STREAMS = f"/{STREAMS_SERVICE}/"
# A stream that repeats a unary method. It has no handler or roles of its own: each request goes through that method's.
STREAMED: Mapping[str, str] = {
    _STREAMS + "CreateTransfersPacked": "/kibubu.ledger.v1.LedgerService/CreateTransfersPacked",
    _STREAMS + "MakePayments": "/kibubu.payments.v1.PaymentsService/MakePayments",
    _STREAMS + "SubmitOperations": "/kibubu.business.v1.OperationsService/SubmitOperations",
    _STREAMS + "ClaimParcels": "/kibubu.business.v1.CourierService/ClaimParcels",
    _STREAMS + "ReportAttempts": "/kibubu.business.v1.CourierService/ReportAttempts",
    _STREAMS + "ClaimPayments": "/kibubu.rails.v1.ConnectorService/ClaimPayments",
    _STREAMS + "ReportOutcomes": "/kibubu.rails.v1.ConnectorService/ReportOutcomes",
    _STREAMS + "RequestQueries": "/kibubu.rails.v1.ConnectorService/RequestQueries",
}


def server_options() -> list[tuple[str, int]]:
    return [
        *port_options(),
        ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
        ("grpc.max_send_message_length", 4 * MESSAGE_BYTES_MAX),
        ("grpc.max_concurrent_streams", STREAMS_PER_CONNECTION_MAX),
        ("grpc.server.max_pending_requests", CALLS_ARRIVED_MAX),
        ("grpc.server.max_pending_requests_hard_limit", CALLS_ARRIVED_MAX),
        ("grpc.max_metadata_size", 16 * 1_024),
        ("grpc.so_reuseport", 0),
        ("grpc.http2.min_ping_interval_without_data_ms", 5_000),
    ]


def role_of(auth_context: Mapping[str, Iterable[bytes]]) -> str:
    """Return the role from the certificate's only URI name, `spiffe://kibubu/<role>/<name>`, or "" if it has none."""
    uris = tuple(auth_context.get("peer_uri", ()))
    if len(uris) != 1:
        return ""
    uri = uris[0].decode(errors="replace")
    role, _, name = uri.removeprefix(SPIFFE_PREFIX).partition("/")
    return role if uri.startswith(SPIFFE_PREFIX) and name and "/" not in name else ""


def person_of(auth_context: Mapping[str, Iterable[bytes]]) -> str:
    """Return the person's or process's name in the certificate, or "" if it has no valid name."""
    if not role_of(auth_context):
        return ""
    return next(iter(auth_context.get("peer_uri", ()))).decode(errors="replace").rpartition("/")[2]


def person_key(name: str) -> str:
    """Return a name in the form in which names are compared. Stored names keep the certificate's spelling.

    An operator's own certificate authority may write Amina in one certificate and amina in the next.
    """
    return unicodedata.normalize("NFKC", unquote(name)).strip().casefold()


def is_same_person(one: str, other: str) -> bool:
    return person_key(one) == person_key(other)


class RoleChecks:
    """A stand-in for the gRPC server that wraps each registered method in a role check.

    A method that is missing from the table of roles is refused to everyone. An interceptor could do the same, but costs
    more per call. `is_refused` returns whether a certificate is revoked.
    """

    def __init__(
        self, server: GrpcServer, is_refused: Callable[[AuthContext], bool] = lambda shown: False,
        edges: EdgeLimiter | None = None,
    ) -> None:  # fmt: skip
        self._server = server
        self._is_refused, self._edges = is_refused, edges or EdgeLimiter()
        self.paths = [*STREAMED]  # the paths of all methods, for `GrpcServer.register`

    def add_generic_rpc_handlers(self, handlers: Sequence[grpc.GenericRpcHandler]) -> None:
        checked = (_Checked(handler, self._is_refused, self._edges) for handler in handlers)
        self._server.add_generic_rpc_handlers(tuple(checked))
        self.paths += (path for handler in handlers for path in getattr(handler, "_method_handlers", ()))

    def add_registered_method_handlers(self, service_name: str, method_handlers: Mapping[str, Any]) -> None:
        """Do nothing, because the generic handlers contain the same methods."""


@dataclass(eq=False)
class _Checked(grpc.GenericRpcHandler):
    inner: grpc.GenericRpcHandler
    is_refused: Callable[[AuthContext], bool]
    edges: EdgeLimiter
    wrapped: dict[str, Any] = field(default_factory=dict)  # the checked handlers, by path

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        path = handler_call_details.method
        if path not in self.wrapped:
            method = STREAMED.get(path, path)
            handler = self.inner.service(handler_call_details if method == path else _Details(method))
            if handler is None:
                return None  # This is another service's method. gRPC returns UNIMPLEMENTED if no service has it.
            access = _AccessCheck(method.lstrip("/"), roles_allowed(method), self.is_refused)
            checked = _with_check(handler, access, self.edges)
            self.wrapped[path] = checked if method == path else _repeated(checked, access)
        return self.wrapped[path]


class _Details(grpc.HandlerCallDetails):
    def __init__(self, method: str) -> None:
        self.method, self.invocation_metadata = method, ()


@dataclass(frozen=True, slots=True)
class _AccessCheck:
    """The access check of one gRPC method: the certificate must have an allowed role and must not be revoked."""

    called: str
    allowed: frozenset[str]
    is_refused: Callable[[AuthContext], bool]

    async def check(self, context: Any) -> None:
        shown = context.auth_context()
        if self.is_refused(shown):
            context.set_trailing_metadata(((NOT_APPLIED_KEY, "1"),))
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, "this certificate has been revoked")
        if (role := role_of(shown)) not in self.allowed:
            whom = f"a certificate of the role {role!r}" if role else "a certificate without a role"
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, f"{whom} may not call {self.called}")


def _repeated(checked: Any, access: _AccessCheck) -> Any:
    """Return a stream handler that passes each request in turn to a checked unary handler."""

    async def stream(_: Any, context: Any) -> None:
        await access.check(context)
        await context.send_initial_metadata(((ACCEPTED_KEY, "1"),))
        shown = context.auth_context()  # This copies the certificate, which cannot change during a stream.
        while (request := await context.read()) is not grpc.aio.EOF:
            await context.write(await checked.unary_unary(request, context, shown))

    return grpc.stream_stream_rpc_method_handler(stream, checked.request_deserializer, checked.response_serializer)


def _with_check(handler: Any, access: _AccessCheck, edges: EdgeLimiter) -> Any:
    if handler.request_streaming:

        async def stream(requests: Any, context: Any) -> Any:
            await access.check(context)
            async for response in handler.stream_stream(requests, context):
                await access.check(context)  # the certificate may have been revoked since the last response
                yield response

        return grpc.stream_stream_rpc_method_handler(stream, handler.request_deserializer, handler.response_serializer)
    if handler.response_streaming:
        inner_watch = handler.unary_stream

        async def watch(request: Any, context: Any) -> None:
            await access.check(context)
            if not inspect.isasyncgenfunction(inner_watch):
                await inner_watch(request, context)
                return
            async for response in inner_watch(request, context):
                await access.check(context)  # the certificate may have been revoked since the last response
                await context.write(response)

        return grpc.unary_stream_rpc_method_handler(watch, handler.request_deserializer, handler.response_serializer)
    inner, allowed, is_refused = handler.unary_unary, access.allowed, access.is_refused
    method = access.called.rpartition("/")[2]

    async def unary(request: Any, context: Any, shown: AuthContext | None = None) -> Any:
        shown = shown or context.auth_context()
        role = role_of(shown)
        if role not in allowed or is_refused(shown):
            await access.check(context)
        if role == "edge":
            return await edges.answer(shown["peer_uri"][0], inner, request, context)
        if role in PERSONS:
            person = shown["peer_uri"][0].decode(errors="replace").rpartition("/")[2]
            reason = _reason_of(context)
            if reason is None:
                await context.abort(grpc.StatusCode.INVALID_ARGUMENT, f"{reasons.REASON_KEY}: {reasons.RULE}")
            write_for(Actor(role, person, method, reason or ""))
            if method in NODE_ACTIONS:
                _log.info("%s/%s called %s, reason: %r", role, person, method, reason)
        return await inner(request, context)

    return grpc.unary_unary_rpc_method_handler(unary, handler.request_deserializer, handler.response_serializer)


def _reason_of(context: Any) -> str | None:
    """Return the audit reason from the call's metadata: "" if it is absent, or None if it is invalid."""
    for key, value in context.invocation_metadata() or ():
        if key == reasons.REASON_KEY:
            text: str = value.decode(errors="surrogateescape")
            return text if reasons.is_valid(text) else None
    return ""


def load_server_credentials(ca: Path, cert: Path, key: Path) -> grpc.ServerCredentials:
    """Return the server's mutual TLS credentials. Raise OSError if a file is missing."""
    return server_credentials(TlsFiles(ca, cert, key))
