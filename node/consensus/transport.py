"""Implements the links between nodes: one ordered gRPC stream in each direction of a pair, over mutual TLS.

The client side of a stream sends the messages, and the server side sends only a Hello. Messages that affect the log
therefore always come from a node whose certificate was checked by name. Send queues are limited in bytes. A full queue
is discarded and its link reconnects.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Any

import grpc
from kibubu.raft.v1 import raft_pb2, raft_pb2_grpc

from kibubu_client.channels import TO_PEER, TlsIdentity
from node.consensus.direct_streams import DirectSender
from node.consensus.handshake import Metadata, age_in, must_wait
from node.consensus.interfaces import ConsensusConfig, Randomness, TlsFiles, TransportEvents
from node.consensus.link_server import OUTDATED, RULES_KNOWN, LinkServer, rules_known
from node.consensus.messages import Hello, MalformedFrameError, decode_hello, encode_hello

DIRECT_BYTES_MAX = 128 << 10
RETRY_MIN_S, RETRY_MAX_S = 0.05, 0.5
HANDSHAKE_S_MAX = 3.0  # for a new channel, while the stream on the old one continues
_NO_METHOD = "/kibubu.raft.v1.RaftService/None"
OUTDATED_CHECK_S = 0.25  # how often a stream is checked for a changed certificate or settings


class GrpcTransport:
    """The gRPC implementation of `PeerTransport`."""

    def __init__(
        self, config: ConsensusConfig, is_refused: Callable[[Mapping[str, Any]], bool] = lambda certificate: False
    ) -> None:
        """Bind the listening port. `is_refused` takes gRPC's auth context and returns whether it is revoked."""
        if config.tls is None:
            raise ValueError("node links need TLS files")
        self._config, self._tls = config, config.tls
        self._incarnation = Randomness().getrandbits(64)
        self._server = LinkServer(config, self._tls, is_refused)
        self._links: dict[str, _Link] = {}

    @property
    def port(self) -> int:
        """Return the port on which this node listens. It is bound when the transport is created."""
        return self._server.port

    def start(self, events: TransportEvents) -> None:
        self._server.start(events)
        for peer, address in self._config.other_peers().items():
            hello = Hello(self._config.cluster_id, self._config.node_id, peer, self._incarnation, 0)
            self._links[peer] = _Link(self._config, self._tls, address, hello, events)
        for link in self._links.values():
            link.start()

    def send(self, peer_id: str, frame: bytes) -> bool:
        return self._links[peer_id].send(frame)

    def renew(self) -> None:
        for link in self._links.values():
            link.renew()

    def stop(self) -> None:
        for link in self._links.values():
            link.close()
        self._server.stop()


class _Outbox:
    """The queue of one stream's outgoing frames, from the engine thread to gRPC's.

    A small frame with none ahead of it is sent on the engine thread, because passing it to another thread costs more
    CPU and latency than sending it. The stream's thread sends all other frames, so that the engine does not encrypt
    megabytes while it could be syncing.
    """

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._bytes = 0
        self._frames: deque[bytes] = deque()
        self._lock = threading.Lock()
        self._change = threading.Condition(self._lock)
        self._closed = False
        self._busy = True  # a frame is being sent, starting with the Hello; gRPC takes one at a time
        self._sender: DirectSender | None = None

    def send_through(self, call: grpc.Call) -> None:
        """Allow direct sends on `call`, which drains this outbox."""
        self._sender = DirectSender(call, self._sent)

    def put(self, frame: bytes) -> bool:
        with self._lock:
            if self._closed or self._bytes + len(frame) > self._bytes_max:
                return False
            if not self._busy and not self._frames and self._sender is not None and len(frame) <= DIRECT_BYTES_MAX:
                self._busy = self._sender.send(raft_pb2.LinkFrame(frame=frame).SerializeToString())
                return self._busy
            self._frames.append(frame)
            self._bytes += len(frame)
            if not self._busy:
                self._change.notify()
            return True

    def _sent(self) -> None:
        with self._lock:
            self._busy = False
            if self._frames:
                self._change.notify()

    def close(self) -> None:
        with self._change:
            self._closed = True
            self._frames.clear()
            self._change.notify_all()

    def drain(self, hello: bytes) -> Iterator[raft_pb2.LinkFrame]:
        yield raft_pb2.LinkFrame(frame=hello)
        while True:
            with self._change:
                self._busy = False
                while (self._busy or not self._frames) and not self._closed:
                    self._change.wait()
                if self._closed:
                    return
                frame = self._frames.popleft()
                self._bytes -= len(frame)
                self._busy = True
            yield raft_pb2.LinkFrame(frame=frame)


class _Link:
    """The outgoing stream to one peer, which reconnects for as long as the node runs."""

    def __init__(
        self, config: ConsensusConfig, tls: TlsFiles, address: str, hello: Hello, events: TransportEvents
    ) -> None:
        self._config, self._hello, self._events = config, hello, events
        self._peer = hello.target_id
        self._address, self._shown = address, TlsIdentity(tls)
        self._open_channel()
        self._outbox: _Outbox | None = None  # None while not connected
        self._call: grpc.Call | None = None
        self._is_moving = False  # the stream was closed only to be reopened
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name=f"link-{self._peer}", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def send(self, frame: bytes) -> bool:
        outbox = self._outbox
        if outbox is None:
            return False
        if outbox.put(frame):
            return True
        self.renew()  # the peer cannot keep up
        return False

    def renew(self) -> None:
        """Drop the queued frames and reconnect with a new stream."""
        outbox, call = self._outbox, self._call
        if outbox is not None and call is not None:
            outbox.close()
            call.cancel()

    def close(self) -> None:
        self._stopping.set()
        call = self._call
        if call is not None:
            call.cancel()
        self._channel.close()
        self._thread.join()
        self._channel.close()  # the thread may have opened a new one meanwhile

    def _open_channel(self) -> None:
        options = self._shown.options(TO_PEER, self._config.tls_server_name)
        self._channel = grpc.secure_channel(self._address, self._shown.channel_credentials(), options)
        self._stub = raft_pb2_grpc.RaftServiceStub(self._channel)

    def _run(self) -> None:
        epoch, pause_s = 0, RETRY_MIN_S
        while not self._stopping.is_set():
            epoch += 1
            if self._shown.renew():
                self._channel.close()
                self._open_channel()
            connected = self._connect_once(epoch)
            pause_s = RETRY_MIN_S if connected else min(pause_s * 2, RETRY_MAX_S)
            self._stopping.wait(0 if self._is_moving else pause_s)

    def _connect_once(self, epoch: int) -> bool:
        """Open a stream and wait until it ends. Return True if the peer had accepted it."""
        hello = self._hello
        me = self._events.introduction()
        life = me.life
        mine = replace(hello, epoch=epoch, since=life.since, starts=life.starts, voter=me.voter, began=me.began)
        outbox = _Outbox(self._config.send_queue_bytes_max)
        connected, was_moving, self._is_moving = False, self._is_moving, False
        try:
            settings = self._config.settings.metadata
            metadata = (*RULES_KNOWN, *settings, *self._events.data_age().metadata())
            call = self._stub.Link(outbox.drain(encode_hello(mine)), metadata=metadata)
            self._call = call
            outbox.send_through(call)
            if self._stopping.is_set():
                call.cancel()
            reply = decode_hello(next(call).frame)
            is_peer = (reply.cluster_id, reply.node_id) == (hello.cluster_id, self._peer)
            if is_peer and self._may_take_part(call.initial_metadata()):
                connected = True
                self._outbox = outbox
                self._events.connected(self._peer)
                self._wait_for_end(call, settings)
                self._stop_if_outdated(call)
        except grpc.RpcError as error:
            self._stop_if_outdated(error)
        except MalformedFrameError, StopIteration, ValueError:
            pass  # the server at that address is not a node of this cluster
        finally:
            self._outbox = None
            outbox.close()
            if self._call is not None:
                self._call.cancel()
            # A follower treats a lost link to its leader as the leader's failure, so a planned reconnection is reported
            # only if it fails.
            if (connected or was_moving) and not self._is_moving:
                self._events.disconnected(self._peer)
        return connected

    def _wait_for_end(self, call: grpc.Call, settings: Metadata) -> None:
        """Wait until the stream ends.

        Reopen it if the certificate or settings change, which only a new stream conveys.
        """
        ended = threading.Event()  # a blocking read would wake up for every frame that is sent
        if not call.add_callback(ended.set):
            return
        while not ended.wait(OUTDATED_CHECK_S):
            if self._shown.is_outdated:
                self._move_to_new_channel(ended)
            elif self._config.settings.metadata != settings:
                self._is_moving = True
                self.renew()

    def _move_to_new_channel(self, ended: threading.Event) -> None:
        """Connect a channel with the new certificate, and only then close the current stream.

        A gap during the handshake could start an election. Any response to the probe call shows that the handshake is
        complete.
        """
        with self._channel:
            self._shown.renew()
            self._open_channel()
            method: Any = self._channel.unary_unary(_NO_METHOD)
            probe = method.future(b"", timeout=HANDSHAKE_S_MAX, wait_for_ready=True)
            probe.add_done_callback(lambda _: ended.set())
            ended.wait()
            self._is_moving = True
            self.renew()

    def _may_take_part(self, metadata: Metadata) -> bool:
        """Return whether a peer that accepted this node is compatible. An older release does not check that itself."""
        theirs, mine = age_in(metadata), self._events.data_age()
        if must_wait(self._peer, theirs, mine, joins=True):
            return False
        if theirs.generation > mine.generation:
            self._events.restored_since()
        return not self._events.knows_rules(self._peer, rules_known(metadata))

    def _stop_if_outdated(self, end: object) -> None:
        """Stop this node if the peer refused it because its data folder is outdated.

        That refusal is ignored from a peer of an older generation, which has no record of the restore. Other refusals
        do not stop this node, and the peer logs them.
        """
        if not isinstance(end, grpc.Call) or end.code() is not grpc.StatusCode.PERMISSION_DENIED:
            return
        is_older = age_in(end.trailing_metadata()).generation < self._events.data_age().generation
        if str(end.details()).startswith(OUTDATED) and not is_older:
            self._events.outdated(f"{self._peer} refused this node: {end.details()}")
