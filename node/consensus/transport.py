"""gRPC links between nodes: one ordered stream for each direction of a pair, over mutual TLS.

The caller of a stream sends, the callee only says hello; so no bytes that steer the log ever come from a server whose
certificate was not checked by name. Send queues are bounded in bytes: a full one is thrown away and the link made anew.
"""

from __future__ import annotations

import random
import threading
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Any

import grpc
from kibubu.raft.v1 import raft_pb2, raft_pb2_grpc

from kibubu_client.channels import TO_PEER, Shown
from node.consensus.data_age import Metadata, age_in, must_wait
from node.consensus.direct_streams import DirectSender
from node.consensus.frames import MalformedFrameError, decode_hello, encode_hello
from node.consensus.link_server import OUTDATED, RULES_KNOWN, LinkServer, rules_known
from node.consensus.messages import Hello
from node.consensus.seams import ConsensusConfig, TlsFiles, TransportEvents

DIRECT_BYTES_MAX = 16 << 10
RETRY_MIN_S, RETRY_MAX_S = 0.05, 0.5
HANDSHAKE_S_MAX = 3.0  # for a new channel, while the stream on the former one goes on
_NO_METHOD = "/kibubu.raft.v1.RaftService/None"
OUTDATED_CHECK_S = 0.25  # between checks whether a stream was opened with another certificate or other settings


class GrpcTransport:
    """Implements seams.PeerTransport."""

    def __init__(
        self, config: ConsensusConfig, is_refused: Callable[[Mapping[str, Any]], bool] = lambda certificate: False
    ) -> None:
        """`is_refused`: whether a peer's certificate, as gRPC tells it, was withdrawn."""
        if config.tls is None:
            raise ValueError("node links need TLS files")
        self._config, self._tls = config, config.tls
        self._incarnation = random.SystemRandom().getrandbits(64)
        self._server = LinkServer(config, self._tls, is_refused)
        self._links: dict[str, _Link] = {}

    @property
    def port(self) -> int:
        """Where this node listens; bound as soon as the transport exists."""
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
    """Frames of one stream, from the engine's thread to gRPC's. A small frame with none ahead of it is sent on the
    engine's own thread: handing it to another one costs more than sending it, and a wake-up of latency. All others are
    taken by the stream's thread, so that no frame of a megabyte is encrypted while the engine could sync."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._bytes = 0
        self._frames: deque[bytes] = deque()
        self._lock = threading.Lock()
        self._change = threading.Condition(self._lock)
        self._closed = False
        self._busy = True  # a frame is being sent, the hello first; gRPC takes one at a time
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
    """The sending stream to one peer, made anew for as long as the node runs."""

    def __init__(
        self, config: ConsensusConfig, tls: TlsFiles, address: str, hello: Hello, events: TransportEvents
    ) -> None:
        self._config, self._hello, self._events = config, hello, events
        self._peer = hello.target_id
        self._address, self._shown = address, Shown(tls)
        self._open_channel()
        self._outbox: _Outbox | None = None  # None = not connected
        self._call: grpc.Call | None = None
        self._is_moving = False  # the stream was ended only to be opened anew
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
        self.renew()  # the peer does not keep up
        return False

    def renew(self) -> None:
        """Start over with a new stream; what waits is dropped."""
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
        """Runs until the stream ends; True when it had been accepted."""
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
        except (MalformedFrameError, StopIteration, ValueError):
            pass  # whatever answers there is no node of this cluster
        finally:
            self._outbox = None
            outbox.close()
            if self._call is not None:
                self._call.cancel()
            # A follower takes a lost link to its leader for the leader's end, so a move counts only if it fails.
            if (connected or was_moving) and not self._is_moving:
                self._events.disconnected(self._peer)
        return connected

    def _wait_for_end(self, call: grpc.Call, settings: Metadata) -> None:
        """A peer learns of another certificate or other settings only by a new stream, so they end this one."""
        ended = threading.Event()  # not by reading on: a reader wakes whenever a frame has been sent
        if not call.add_callback(ended.set):
            return
        while not ended.wait(OUTDATED_CHECK_S):
            if self._shown.is_outdated:
                self._move_to_new_channel(ended)
            elif self._config.settings.metadata != settings:
                self._is_moving = True
                self.renew()

    def _move_to_new_channel(self, ended: threading.Event) -> None:
        """The handshake comes first, or its silence could start an election. Any answer shows that it is done."""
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
        """Check a peer that has accepted this node, because an older release does not make these checks itself."""
        theirs, mine = age_in(metadata), self._events.data_age()
        if must_wait(self._peer, theirs, mine, joins=True):
            return False
        if theirs.generation > mine.generation:
            self._events.restored_since()
        return not self._events.knows_rules(self._peer, rules_known(metadata))

    def _stop_if_outdated(self, end: object) -> None:
        """Only one refusal stops this node: that its data folder is outdated. It is ignored from a peer of an older
        generation, which does not know of the restore. The peer logs all other refusals."""
        if not isinstance(end, grpc.Call) or end.code() is not grpc.StatusCode.PERMISSION_DENIED:
            return
        is_older = age_in(end.trailing_metadata()).generation < self._events.data_age().generation
        if str(end.details()).startswith(OUTDATED) and not is_older:
            self._events.outdated(f"{self._peer} says: {end.details()}")
