"""Accepts links from other nodes. Only a configured peer of this cluster with a matching certificate may connect."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
from google.protobuf.message import DecodeError
from kibubu.raft.v1 import raft_pb2

from kibubu_client.channels import server_credentials
from kibubu_client.tls_source import source_of
from kibubu_shared.process.memory import port_options
from node.consensus.direct_streams import DirectReceiver
from node.consensus.handshake import OPERATOR_SETTING, DataAge, age_in, must_stop, must_wait
from node.consensus.interfaces import ConsensusConfig, TlsFiles, TransportEvents
from node.consensus.messages import FRAME_BYTES_MAX, Hello, MalformedFrameError, decode_hello, encode_hello
from node.ledger import ruleset
from node.storage.journal.member import PeerRun, ProcessRun

WITHDRAWN_CHECK_S = 1.0  # how often an open stream's certificate is checked for revocation
LINK_METHOD = "/kibubu.raft.v1.RaftService/Link"
SPIFFE_PREFIX = "spiffe://kibubu/node/"
OUTDATED = "outdated data folder"  # prefix of the only refusal that makes the calling node stop permanently
SERVER_OPTIONS = (
    ("grpc.max_receive_message_length", FRAME_BYTES_MAX + 64),
    ("grpc.max_send_message_length", 4_096),
    ("grpc.max_concurrent_streams", 8),  # for each connection; a peer needs one
    ("grpc.http2.min_ping_interval_without_data_ms", 500),
    ("grpc.http2.max_ping_strikes", 0),
    ("grpc.so_reuseport", 0),
)


RULES_KEY = "kibubu-rules"  # metadata in both directions: the newest ledger rules version supported
RULES_KNOWN = ((RULES_KEY, str(ruleset.NEWEST)),)
_log = logging.getLogger("kibubu.consensus")

_End = tuple[grpc.StatusCode, str]  # why a stream must be closed


def rules_known(metadata: Iterable[tuple[str, str | bytes]] | None) -> int:
    """Return the newest rules version that a peer supports. A release that sends none supports only the first."""
    version = str(dict(metadata or ()).get(RULES_KEY, ""))
    return int(version) if version.isdigit() else ruleset.FIRST


class LinkRefusedError(Exception):
    """A peer may not open a link to this node. The message is sent to the peer and logged."""


def _node_of_certificate(auth_context: Mapping[str, bytes | Iterable[bytes]]) -> str:
    """Return the node ID in a certificate's only URI name. Raise LinkRefusedError if it is not a node's certificate."""
    named = auth_context.get("peer_uri", ())
    uris = [named] if isinstance(named, bytes) else list(named)
    if len(uris) != 1:
        raise LinkRefusedError(f"certificate must have exactly one URI name, it has {len(uris)}")
    name = uris[0].decode(errors="replace")
    node_id = name.removeprefix(SPIFFE_PREFIX)
    if not name.startswith(SPIFFE_PREFIX) or not node_id or "/" in node_id:
        raise LinkRefusedError(f"certificate of {name} is not that of a node")
    return node_id


def _check_hello(hello: Hello, certified_id: str, config: ConsensusConfig) -> None:
    if hello.cluster_id != config.cluster_id:
        raise LinkRefusedError(f"cluster {hello.cluster_id!r} is not this cluster, {config.cluster_id!r}")
    if hello.node_id != certified_id:
        raise LinkRefusedError(f"node {hello.node_id!r} presented the certificate of {certified_id!r}")
    if hello.node_id not in config.other_peers():
        raise LinkRefusedError(f"node {hello.node_id!r} is not a configured peer of this node")
    if hello.target_id != config.node_id:
        raise LinkRefusedError(
            f"node {hello.node_id!r} tried to reach {hello.target_id!r}, but this node is {config.node_id!r}"
        )


def _check_life(hello: Hello, theirs: DataAge, events: TransportEvents) -> None:
    mine = events.data_age()
    if hello.voter and (reason := must_stop(hello.node_id, theirs, mine)):
        raise LinkRefusedError(f"{OUTDATED}: {reason}")
    if reason := must_wait(hello.node_id, theirs, mine, joins=not events.introduction().voter):
        raise LinkRefusedError(reason)
    if theirs.generation > mine.generation:
        events.restored_since()
        return
    found = hello.began[-1][1] if hello.began else 0
    seen = PeerRun(ProcessRun(hello.since, hello.starts), hello.incarnation, found, hello.began)
    reason = events.introduced(hello.node_id, seen, voter=hello.voter)
    if reason:
        raise LinkRefusedError(f"{OUTDATED}: {reason}. Its log {theirs}, and this node's log {mine}")


class LinkServer(grpc.GenericRpcHandler):
    def __init__(self, config: ConsensusConfig, tls: TlsFiles, is_refused: Callable[[Mapping[str, Any]], bool]) -> None:
        self._config, self._is_refused, self._tls = config, is_refused, source_of(tls)
        self._events: TransportEvents | None = None
        self._lock = threading.Lock()
        self._newest: dict[str, tuple[int, int]] = {}  # peer -> (incarnation, epoch) of its current stream
        self._calls: dict[str, grpc.ServicerContext] = {}  # each peer's current stream
        self._logged: set[str] = set()
        workers = ThreadPoolExecutor(2 * len(config.peers) + 4, thread_name_prefix="link-server")
        self._server = grpc.server(workers, options=(*port_options(), *SERVER_OPTIONS))
        self._server.add_generic_rpc_handlers((self,))
        self.port = self._server.add_secure_port(config.listen_address, server_credentials(tls))

    def start(self, events: TransportEvents) -> None:
        self._events = events
        self._server.start()

    def stop(self) -> None:
        self._server.stop(grace=None).wait()

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler[Any, Any] | None:
        if handler_call_details.method != LINK_METHOD:
            return None
        return grpc.stream_stream_rpc_method_handler(
            self._link, raft_pb2.LinkFrame.FromString, raft_pb2.LinkFrame.SerializeToString
        )

    def _link(
        self, requests: Iterator[raft_pb2.LinkFrame], context: grpc.ServicerContext
    ) -> Iterator[raft_pb2.LinkFrame]:
        events = self._events
        try:
            # Check the certificate first, so that a caller with another role cannot occupy a thread by sending nothing.
            certified_id = _node_of_certificate(context.auth_context())
            if self._is_withdrawn(context.auth_context()):
                raise LinkRefusedError(f"the certificate of {certified_id!r} was revoked")
            hello = decode_hello(next(requests, raft_pb2.LinkFrame()).frame)
            _check_hello(hello, certified_id, self._config)
            self._config.settings.record(hello.node_id, context.invocation_metadata())
            if self._config.settings.compared().get((OPERATOR_SETTING, hello.node_id)):
                raise LinkRefusedError(
                    f"operator: node {hello.node_id!r} has another country, currency or time zone than this node"
                )
            reason = events.knows_rules(hello.node_id, rules_known(context.invocation_metadata())) if events else ""
            if reason:
                raise LinkRefusedError(reason)
            self._open(hello, events, context)
        except (LinkRefusedError, MalformedFrameError) as error:
            self._log_once(f"node link refused: {error}")
            if events is not None:
                # the peer ignores refusals from older generations
                context.set_trailing_metadata(events.data_age().metadata())
            context.abort(grpc.StatusCode.PERMISSION_DENIED, str(error))
        if events is None:
            context.abort(grpc.StatusCode.UNAVAILABLE, "this node is starting")
        context.send_initial_metadata((*RULES_KNOWN, *events.data_age().metadata()))
        yield raft_pb2.LinkFrame(frame=encode_hello(self._reply_to(hello)))
        end = self._receive(events, hello, context)
        if end is not None:
            context.abort(*end)

    def _is_withdrawn(self, auth_context: Mapping[str, Any]) -> bool:
        return self._is_refused(auth_context) or self._tls.distrusts(auth_context)

    def _receive(self, events: TransportEvents, hello: Hello, context: grpc.ServicerContext) -> _End | None:
        """Deliver the stream's frames to the engine, on the thread that reads the socket, until the stream ends."""
        ends: list[_End] = []
        ended = threading.Event()

        def deliver(message: bytes) -> bool:
            try:
                end = self._deliver(events, hello, raft_pb2.LinkFrame.FromString(message).frame)
            except DecodeError:
                end = grpc.StatusCode.INVALID_ARGUMENT, "not a frame"
            if end is not None:
                ends.append(end)
            return end is None

        DirectReceiver(context, deliver, ended.set).start()
        while not ended.wait(WITHDRAWN_CHECK_S):
            if self._is_withdrawn(context.auth_context()):
                context.cancel()  # the peer reconnects, and is refused with the reason
        return ends[0] if ends else None

    def _deliver(self, events: TransportEvents, hello: Hello, frame: bytes) -> _End | None:
        # Under the same lock as _open: once a peer's new process has connected, perhaps with an empty disk, no
        # acknowledgement of its old process may reach the engine.
        with self._lock:
            if self._newest.get(hello.node_id) != (hello.incarnation, hello.epoch):
                return grpc.StatusCode.ABORTED, "a newer stream of this peer has taken over"
            if not events.received(hello.node_id, frame):
                return grpc.StatusCode.RESOURCE_EXHAUSTED, "this node's inbox is full, or the node is stopping"
        events.handle_received()
        return None

    def _open(self, hello: Hello, events: TransportEvents | None, call: grpc.ServicerContext) -> None:
        """Register a peer's new stream and cancel its previous one. Raise LinkRefusedError if it is outdated.

        Only a peer's newest stream counts, and epochs only grow within one process. If the peer lost power or network,
        the previous stream would never end by itself and would keep a thread busy.
        """
        with self._lock:
            incarnation, epoch = self._newest.get(hello.node_id, (0, 0))
            if hello.incarnation == incarnation and hello.epoch <= epoch:
                raise LinkRefusedError(
                    f"stream {hello.epoch} of {hello.node_id!r} is older than {epoch}, its current stream"
                )
            if events is not None:
                _check_life(hello, age_in(call.invocation_metadata()), events)
            self._newest[hello.node_id] = (hello.incarnation, hello.epoch)
            older, self._calls[hello.node_id] = self._calls.get(hello.node_id), call
        if older is not None:
            older.cancel()

    def _reply_to(self, hello: Hello) -> Hello:
        return Hello(hello.cluster_id, self._config.node_id, hello.node_id, hello.incarnation, hello.epoch)

    def _log_once(self, line: str) -> None:
        """Log each distinct reason only once, because a misconfigured peer reconnects continuously."""
        if line not in self._logged and len(self._logged) < 100:
            self._logged.add(line)
            _log.warning(line)
