"""Who may speak to a node: real gRPC over mutual TLS. Whoever may not is told why, and the engine hears nothing."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import grpc
import pytest
from kibubu.raft.v1 import raft_pb2, raft_pb2_grpc

from node.consensus.handshake import DataAge
from node.consensus.interfaces import ConsensusConfig, TlsFiles
from node.consensus.link_server import LINK_METHOD
from node.consensus.messages import FRAME_BYTES_MAX, Hello, TermHint, encode, encode_hello
from node.consensus.transport import DIRECT_BYTES_MAX, GrpcTransport, _Outbox
from node.ledger import ruleset
from node.ledger.generation import Generation
from node.storage.journal.member import Member, PeerRun, ProcessRun
from tests.consensus.certs import Authority

FRAME = encode(TermHint(1))


class Heard:
    """Stands for the engine."""

    def __init__(self) -> None:
        self.frames: list[tuple[str, bytes]] = []
        self.connections: list[tuple[str, bool]] = []
        self.is_full = False
        self.introductions = 0
        self.life, self.refusal = ProcessRun(0, 1), ""
        self.reasons: list[str] = []
        self.rules, self.rules_known = 1, dict[str, int]()
        self.age, self.has_vote, self.forgets = DataAge(), True, 0
        self._change = threading.Condition()

    def connected(self, peer_id: str) -> None:
        self._note(lambda: self.connections.append((peer_id, True)))

    def disconnected(self, peer_id: str) -> None:
        self._note(lambda: self.connections.append((peer_id, False)))

    def introduction(self) -> Member:
        self._note(lambda: setattr(self, "introductions", self.introductions + 1))
        return Member(voter=self.has_vote, life=self.life)

    def data_age(self) -> DataAge:
        return self.age

    def restored_since(self) -> None:
        self.forgets += 1

    def introduced(self, peer_id: str, seen: PeerRun, *, voter: bool) -> str:
        return self.refusal if voter else ""

    def knows_rules(self, peer_id: str, newest: int) -> str:
        self._note(lambda: self.rules_known.update({peer_id: newest}))
        return "its program is too old" if newest < self.rules else ""

    def outdated(self, reason: str) -> None:
        self._note(lambda: self.reasons.append(reason))

    def received(self, peer_id: str, frame: bytes) -> bool:
        if self.is_full:
            return False
        self._note(lambda: self.frames.append((peer_id, frame)))
        return True

    def handle_received(self) -> None:
        pass

    def wait(self, condition: Callable[[Heard], bool]) -> None:
        with self._change:
            if not self._change.wait_for(lambda: condition(self), timeout=30):
                raise TimeoutError(f"{self.frames} {self.connections}")

    def wait_for_attempt(self) -> None:
        """Until the transport begins to connect once more."""
        before = self.introductions
        self.wait(lambda heard: heard.introductions > before)

    def _note(self, change: Callable[[], None]) -> None:
        with self._change:
            change()
            self._change.notify_all()


class Node:
    def __init__(self, node_id: str, tls: TlsFiles, peers: dict[str, str], cluster_id: str = "c") -> None:
        listen = peers.get(node_id, "127.0.0.1:0")
        self.heard = Heard()
        self.config = ConsensusConfig(node_id, cluster_id, peers, listen, tls)
        self.transport = GrpcTransport(self.config)
        self.address = f"127.0.0.1:{self.transport.port}"

    def start(self) -> None:
        self.transport.start(self.heard)


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


@pytest.fixture
def server(authority: Authority) -> Iterator[Node]:
    """Node a; its peer b is played by the test."""
    node = Node("a", authority.issue("node", "a"), {"a": "127.0.0.1:0", "b": "127.0.0.1:1"})
    node.start()
    yield node
    node.transport.stop()


def call(
    server: Node,
    tls: TlsFiles | None,
    hello: Hello,
    *frames: bytes,
    ca: Path | None = None,
) -> str:
    """Open a stream, say hello, send frames; the status in which it ends, or "open"."""
    if tls is None:
        root = (ca or Path()).read_bytes()
        credentials = grpc.ssl_channel_credentials(root)
    else:
        pair = tls.key.read_bytes(), tls.cert.read_bytes()
        credentials = grpc.ssl_channel_credentials((ca or tls.ca).read_bytes(), *pair)
    options = [("grpc.ssl_target_name_override", "kibubu"), ("grpc.max_send_message_length", -1)]
    finish = threading.Event()

    def requests() -> Iterator[raft_pb2.LinkFrame]:
        for frame in (encode_hello(hello), *frames):
            yield raft_pb2.LinkFrame(frame=frame)
        finish.wait(30)

    with grpc.secure_channel(server.address, credentials, options) as channel:
        stream = raft_pb2_grpc.RaftServiceStub(channel).Link(requests(), timeout=20)
        try:
            next(stream)
            if not frames:
                return "open"
            next(stream)
            return "open"
        except grpc.RpcError as error:
            return f"{error.code().name}: {error.details()}"
        finally:
            finish.set()
            stream.cancel()


def hello(node: str = "b", cluster: str = "c", target: str = "a", epoch: int = 1) -> Hello:
    return Hello(cluster, node, target, 7, epoch)


def test_configured_peer_is_heard(server: Node, authority: Authority) -> None:
    tls = authority.issue("node", "b")
    assert call(server, tls, hello()) == "open"


@pytest.mark.parametrize("role", ["edge", "operator", "fraud", "prometheus"])
def test_certificate_of_another_role_is_refused(server: Node, authority: Authority, role: str) -> None:
    answer = call(server, authority.issue(role, "b"), hello(), FRAME)
    assert answer == f"PERMISSION_DENIED: certificate of spiffe://kibubu/{role}/b is not that of a node"
    assert not server.heard.frames


@pytest.mark.parametrize(
    ("certified", "said", "reason"),
    [
        ("b", hello(node="x"), "node 'x' presented the certificate of 'b'"),
        ("x", hello(node="b"), "node 'b' presented the certificate of 'x'"),
        ("x", hello(node="x"), "node 'x' is not a configured peer of this node"),
        ("a", hello(node="a"), "node 'a' is not a configured peer of this node"),
        ("b", hello(cluster="other"), "cluster 'other' is not this cluster, 'c'"),
        ("b", hello(target="z"), "node 'b' tried to reach 'z', but this node is 'a'"),
    ],
)
def test_wrong_name_or_cluster_is_refused(
    server: Node, authority: Authority, certified: str, said: Hello, reason: str
) -> None:
    tls = authority.issue("node", certified)
    server_tls = server.config.tls
    if certified == "a" and server_tls is not None:
        tls = server_tls
    assert call(server, tls, said, FRAME) == f"PERMISSION_DENIED: {reason}"
    assert not server.heard.frames


def test_certificate_of_another_authority_is_refused(server: Node, authority: Authority, tmp_path: Path) -> None:
    (tmp_path / "foreign").mkdir()
    foreign = Authority(tmp_path / "foreign").issue("node", "b")
    assert call(server, foreign, hello(), FRAME, ca=authority.ca).startswith("UNAVAILABLE")
    assert not server.heard.frames


def test_no_certificate_is_refused(server: Node, authority: Authority) -> None:
    assert call(server, None, hello(), FRAME, ca=authority.ca).startswith("UNAVAILABLE")
    assert not server.heard.frames


def test_a_program_that_lacks_the_rules_in_force_is_refused(server: Node, authority: Authority) -> None:
    """One that says nothing of rules is of the first release."""
    tls = authority.issue("node", "b")
    assert call(server, tls, hello()) == "open"
    assert server.heard.rules_known == {"b": 1}
    server.heard.rules = 2
    assert call(server, tls, hello(epoch=2), FRAME) == "PERMISSION_DENIED: its program is too old"
    assert not server.heard.frames


def test_a_node_hears_which_settings_a_peer_has_otherwise(authority: Authority) -> None:
    tls = {node_id: authority.issue("node", node_id) for node_id in "ab"}
    called = Node("a", tls["a"], {"a": "127.0.0.1:0", "b": "127.0.0.1:1"})
    called.start()
    calling = Node("b", tls["b"], {"a": called.address, "b": "127.0.0.1:0"})
    called.config.settings.own |= {"pin.key_file": "aa", "fraud.rules": "cc"}
    calling.config.settings.own |= {"pin.key_file": "ab", "fraud.rules": "cc"}
    calling.start()
    calling.heard.wait(lambda heard: ("a", True) in heard.connections)
    assert called.config.settings.compared() == {("pin.key_file", "b"): True, ("fraud.rules", "b"): False}
    calling.transport.stop()
    called.transport.stop()


def test_a_program_that_lacks_the_rules_in_force_is_sent_nothing(authority: Authority) -> None:
    tls = {node_id: authority.issue("node", node_id) for node_id in "ab"}
    older = Node("a", tls["a"], {"a": "127.0.0.1:0", "b": "127.0.0.1:1"})
    older.start()
    newer = Node("b", tls["b"], {"a": older.address, "b": "127.0.0.1:0"})
    newer.heard.rules = ruleset.NEWEST + 1
    newer.start()
    newer.heard.wait(lambda heard: heard.rules_known == {"a": ruleset.NEWEST})
    assert not newer.transport.send("a", FRAME)
    assert not newer.heard.connections
    newer.transport.stop()
    older.transport.stop()


RESTORED, AGAIN = Generation(1_797_775_533, "0123456789abcdef"), Generation(1_797_800_000, "fedcba9876543210")


class Pair:
    """Nodes a and b, each with data of an age of its own, and a memory by which the other one is outdated."""

    def __init__(self, authority: Authority, ages: tuple[DataAge, DataAge], *, has_vote: bool = True) -> None:
        tls = [authority.issue("node", name) for name in "ab"]
        self.a = Node("a", tls[0], {"a": "127.0.0.1:0"})
        self.b = Node("b", tls[1], {"a": self.a.address, "b": "127.0.0.1:0"})
        object.__setattr__(self.a.config, "peers", {"a": self.a.address, "b": self.b.address})
        self.a.heard.age, self.b.heard.age = ages
        self.a.heard.refusal = self.b.heard.refusal = "a folder older than one of before"
        self.a.heard.has_vote = has_vote
        for node in (self.a, self.b):
            node.start()

    def stop(self) -> None:
        self.a.transport.stop()
        self.b.transport.stop()


@pytest.mark.parametrize("older", [Generation(), RESTORED])
def test_of_two_generations_the_older_node_stops(authority: Authority, older: Generation) -> None:
    pair = Pair(authority, (DataAge(older, 1_797_000_000), DataAge(AGAIN, 1_797_800_001)))
    pair.a.heard.wait(lambda heard: bool(heard.reasons))
    assert pair.a.heard.reasons[0].startswith(
        "b refused this node: outdated data folder: this cluster was restored from a backup on 2026-12-20 20:53:20 "
        "UTC, but the log of a is from before the restore: it ends at 2026-12-11 14:40:00 UTC. Move its data folder "
        "away, and a rejoins as an empty node"
    )
    pair.stop()
    assert not pair.b.heard.reasons
    assert not pair.a.heard.connections + pair.b.heard.connections


class Untold(DataAge):
    """As the first release says it, which finds that a restored folder is older than one of before."""

    def metadata(self) -> tuple[tuple[str, str], ...]:
        return ()


def test_a_restored_node_does_not_stop_for_one_that_knows_of_no_restore(authority: Authority) -> None:
    pair = Pair(authority, (Untold(AGAIN), DataAge(RESTORED)))
    asked = [0]

    def data_age() -> DataAge:
        pair.a.heard._note(lambda: asked.append(0))
        return pair.a.heard.age

    pair.a.heard.data_age = data_age  # type: ignore[method-assign]
    pair.a.heard.wait(lambda _: len(asked) > 9)  # b was refused, has called again, and so on
    pair.stop()
    assert any("b is from before the restore" in line for line in list(pair.a.transport._server._logged))
    assert not pair.b.heard.reasons


def test_a_node_that_joins_a_restored_cluster_forgets_what_was_before(authority: Authority) -> None:
    pair = Pair(authority, (DataAge(), DataAge(RESTORED)), has_vote=False)
    pair.b.heard.wait(lambda heard: (("a", True)) in heard.connections)
    pair.a.heard.wait(lambda heard: (("b", True)) in heard.connections)
    pair.stop()
    assert pair.a.heard.forgets >= 2
    assert not pair.a.heard.reasons + pair.b.heard.reasons


def test_within_a_generation_an_outdated_folder_is_told_with_both_ages(authority: Authority) -> None:
    pair = Pair(authority, (DataAge(RESTORED, 1_797_775_540), DataAge(RESTORED, 1_797_800_001)))
    pair.a.heard.wait(lambda heard: bool(heard.reasons))
    assert pair.a.heard.reasons[0] == (
        "b refused this node: outdated data folder: a folder older than one of before. Its log ends at 2026-12-20 "
        "14:05:40 UTC, and this node's log ends at 2026-12-20 20:53:21 UTC"
    )
    pair.stop()


def test_the_first_release_cannot_go_on_with_a_restored_ledger(server: Node, authority: Authority) -> None:
    tls = authority.issue("node", "b")
    server.heard.age = DataAge(RESTORED)
    assert call(server, tls, hello(), FRAME).startswith("PERMISSION_DENIED: outdated data folder: this cluster was")
    joining = Hello("c", "b", "a", 7, 2, voter=False)
    assert call(server, tls, joining, FRAME) == (
        "PERMISSION_DENIED: b runs a release that does not support a restored ledger: install the release that the "
        "other nodes run"
    )
    assert not server.heard.frames


def test_rubbish_instead_of_hello_is_refused(server: Node, authority: Authority) -> None:
    pair = authority.issue("node", "b")
    credentials = grpc.ssl_channel_credentials(pair.ca.read_bytes(), pair.key.read_bytes(), pair.cert.read_bytes())
    with grpc.secure_channel(server.address, credentials, [("grpc.ssl_target_name_override", "kibubu")]) as channel:
        stream = raft_pb2_grpc.RaftServiceStub(channel).Link(iter([raft_pb2.LinkFrame(frame=b"\x80\x04K\x01.")]))
        with pytest.raises(grpc.RpcError) as caught:
            next(stream)
    assert caught.value.code() is grpc.StatusCode.PERMISSION_DENIED


def test_rubbish_behind_the_hello_ends_the_stream_and_not_the_server(server: Node, authority: Authority) -> None:
    tls = authority.issue("node", "b")
    credentials = grpc.ssl_channel_credentials(*[path.read_bytes() for path in (tls.ca, tls.key, tls.cert)])
    messages = [raft_pb2.LinkFrame(frame=encode_hello(hello())).SerializeToString(), b"\xff\xff"]
    with grpc.secure_channel(server.address, credentials, [("grpc.ssl_target_name_override", "kibubu")]) as channel:
        stream = channel.stream_stream(LINK_METHOD)(iter(messages), timeout=20)
        assert next(stream)
        with pytest.raises(grpc.RpcError) as caught:
            next(stream)
    assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert not server.heard.frames
    assert call(server, tls, hello(epoch=2)) == "open"


def test_older_stream_of_the_same_process_is_refused(server: Node, authority: Authority) -> None:
    tls = authority.issue("node", "b")
    assert call(server, tls, hello(epoch=5)) == "open"
    assert call(server, tls, hello(epoch=5)) == "PERMISSION_DENIED: stream 5 of 'b' is older than 5, its current stream"
    assert call(server, tls, hello(epoch=6)) == "open"


def test_streams_that_never_end_do_not_keep_new_ones_out(server: Node, authority: Authority) -> None:
    """A peer that loses its power says no goodbye, and the server would wait for its next frame for hours."""
    tls, finish = authority.issue("node", "b"), threading.Event()
    credentials = grpc.ssl_channel_credentials(*[path.read_bytes() for path in (tls.ca, tls.key, tls.cert)])
    options = [("grpc.ssl_target_name_override", "kibubu"), ("grpc.use_local_subchannel_pool", 1)]

    def requests(epoch: int) -> Iterator[raft_pb2.LinkFrame]:
        yield raft_pb2.LinkFrame(frame=encode_hello(hello(epoch=epoch)))
        finish.wait(30)

    streams = []  # kept: a stream that is forgotten is cancelled
    with ExitStack() as connections:
        for epoch in range(1, 13):  # more than the server has threads
            channel = connections.enter_context(grpc.secure_channel(server.address, credentials, options))
            link = raft_pb2_grpc.RaftServiceStub(channel).Link
            streams.append(link(requests(epoch), timeout=40 - 2 * epoch))  # nobody gains from an older one's end
            assert next(streams[-1])
        finish.set()


def test_no_frame_of_a_process_follows_the_hello_of_its_successor(authority: Authority) -> None:
    """Whether its stream is the newest, its frame's way to the engine, and a successor's introduction there are steps
    of one lock: a successor may come with an empty disk, and what its predecessor acknowledged counts no more."""
    node = Node("a", authority.issue("node", "a"), {"a": "127.0.0.1:0", "b": "127.0.0.1:1"})
    locked, heard = node.transport._server._lock.locked, node.heard
    steps: list[tuple[str, bool]] = []
    introduced, received = heard.introduced, heard.received

    def introduce(peer_id: str, seen: PeerRun, *, voter: bool) -> str:
        steps.append(("introduced", locked()))
        return introduced(peer_id, seen, voter=voter)

    def receive(peer_id: str, frame: bytes) -> bool:
        steps.append(("received", locked()))
        return received(peer_id, frame)

    heard.introduced, heard.received = introduce, receive  # type: ignore[method-assign]
    node.start()
    tls = authority.issue("node", "b")
    ends: list[str] = []
    thread = threading.Thread(target=lambda: ends.append(call(node, tls, hello(), FRAME)))
    thread.start()
    heard.wait(lambda heard: len(heard.frames) == 1)
    assert call(node, tls, Hello("c", "b", "a", 8, 1)) == "open"  # the successor, another process
    thread.join()
    assert [end.partition(":")[0] for end in ends] == ["CANCELLED"]
    late = node.transport._server._deliver(heard, hello(), FRAME)  # a frame of the first one that was on its way
    assert late == (grpc.StatusCode.ABORTED, "a newer stream of this peer has taken over")
    assert steps == [("introduced", True), ("received", True), ("introduced", True)]
    node.transport.stop()


def test_message_over_the_limit_is_refused(server: Node, authority: Authority) -> None:
    tls = authority.issue("node", "b")
    answer = call(server, tls, hello(), b"x" * (FRAME_BYTES_MAX + 100))
    assert answer.startswith("RESOURCE_EXHAUSTED")
    assert not server.heard.frames


def test_full_engine_ends_the_stream(server: Node, authority: Authority) -> None:
    server.heard.is_full = True
    answer = call(server, authority.issue("node", "b"), hello(), FRAME)
    assert answer == "RESOURCE_EXHAUSTED: this node's inbox is full, or the node is stopping"


def test_two_nodes_connect_send_in_order_and_connect_again(authority: Authority) -> None:
    tls = {node_id: authority.issue("node", node_id) for node_id in "ab"}
    first = Node("a", tls["a"], {"a": "127.0.0.1:0"})
    second = Node("b", tls["b"], {"a": first.address, "b": "127.0.0.1:0"})
    object.__setattr__(first.config, "peers", {"a": first.address, "b": second.address})
    first.start()
    second.start()
    second.heard.wait(lambda heard: heard.connections == [("a", True)])
    small = [encode(TermHint(number)) for number in range(500)]  # which take another way than large ones
    sent = [frame if at % 5 else frame + bytes(DIRECT_BYTES_MAX) for at, frame in enumerate(small)]
    for frame in sent:
        assert second.transport.send("a", frame)
    first.heard.wait(lambda heard: len(heard.frames) == 500)
    assert first.heard.frames == [("b", frame) for frame in sent]
    first.transport.stop()
    second.heard.wait(lambda heard: heard.connections[-1] == ("a", False))
    assert not second.transport.send("a", FRAME)
    again = Node("a", tls["a"], {"a": first.address, "b": second.address})
    again.start()
    second.heard.wait(lambda heard: heard.connections[-1] == ("a", True))
    assert second.transport.send("a", FRAME)
    again.heard.wait(lambda heard: heard.frames == [("b", FRAME)])
    again.transport.stop()
    second.transport.stop()


def has_frames(count: int) -> Callable[[Heard], bool]:
    return lambda heard: len(heard.frames) == count


def test_a_small_frame_wakes_no_thread_of_its_own_to_be_sent(authority: Authority) -> None:
    """By a way into gRPC that is not its public one: what is pinned must still have it."""
    tls = {node_id: authority.issue("node", node_id) for node_id in "ab"}
    first = Node("a", tls["a"], {"a": "127.0.0.1:0", "b": "127.0.0.1:1"})
    first.start()
    second = Node("b", tls["b"], {"a": first.address, "b": "127.0.0.1:0"})
    second.start()
    second.heard.wait(lambda heard: heard.connections == [("a", True)])
    outbox = second.transport._links["a"]._outbox
    assert outbox is not None
    assert outbox._sender is not None
    senders: list[str] = []
    send = outbox._sender.send

    def seen(message: bytes) -> bool:
        senders.append(threading.current_thread().name)
        return send(message)

    outbox._sender.send = seen  # type: ignore[method-assign]
    for number in range(100):
        assert second.transport.send("a", encode(TermHint(number)))
        first.heard.wait(has_frames(number + 1))
    assert senders, "none of a hundred was sent at once"
    assert set(senders) == {threading.current_thread().name}
    for node in (first, second):
        node.transport.stop()


def test_a_node_stops_while_a_small_frame_is_on_its_way(authority: Authority) -> None:
    """Closing a channel waits for what was begun on it: a frame that gRPC has forgotten would hold it for ever."""
    tls = {node_id: authority.issue("node", node_id) for node_id in "ab"}
    first = Node("a", tls["a"], {"a": "127.0.0.1:0", "b": "127.0.0.1:1"})
    first.start()
    for _ in range(50):
        second = Node("b", tls["b"], {"a": first.address, "b": "127.0.0.1:0"})
        second.start()
        second.heard.wait(lambda heard: heard.connections == [("a", True)])
        assert second.transport.send("a", FRAME)
        stopping = threading.Thread(target=second.transport.stop, daemon=True)
        stopping.start()
        second.transport.send("a", FRAME)
        stopping.join(timeout=30)
        assert not stopping.is_alive()
    first.transport.stop()


def test_node_with_an_older_data_folder_is_refused_and_hears_why(authority: Authority) -> None:
    tls = {node_id: authority.issue("node", node_id) for node_id in "ab"}
    first = Node("a", tls["a"], {"a": "127.0.0.1:0", "b": "127.0.0.1:1"})
    first.heard.refusal = "b has been here in a later life"
    first.start()
    second = Node("b", tls["b"], {"a": first.address, "b": "127.0.0.1:0"})
    second.start()
    second.heard.wait(lambda heard: bool(heard.reasons))
    assert second.heard.reasons[0].startswith(
        "a refused this node: outdated data folder: b has been here in a later life. Its log "
    )
    assert not second.heard.connections
    for node in (first, second):
        node.transport.stop()


def test_renewed_links_introduce_the_node_again(authority: Authority) -> None:
    tls = {node_id: authority.issue("node", node_id) for node_id in "ab"}
    first = Node("a", tls["a"], {"a": "127.0.0.1:0", "b": "127.0.0.1:1"})
    first.start()
    second = Node("b", tls["b"], {"a": first.address, "b": "127.0.0.1:0"})
    second.start()
    second.heard.wait(lambda heard: heard.connections == [("a", True)])
    second.transport.renew()
    second.heard.wait(lambda heard: heard.connections == [("a", True), ("a", False), ("a", True)])
    for node in (first, second):
        node.transport.stop()


def test_node_of_another_cluster_never_connects(server: Node, authority: Authority) -> None:
    tls = authority.issue("node", "b")
    stranger = Node("b", tls, {"a": server.address, "b": "127.0.0.1:0"}, cluster_id="other")
    stranger.start()
    try:
        while not server.transport._server._logged:
            stranger.heard.wait_for_attempt()
        stranger.heard.wait_for_attempt()  # so the refused one is over
    finally:
        stranger.transport.stop()
    # The stop may cut an attempt off before its hello, which is logged as well.
    assert "node link refused: cluster 'other' is not this cluster, 'c'" in server.transport._server._logged
    assert not stranger.heard.connections


def test_node_of_another_country_never_connects(server: Node, authority: Authority) -> None:
    peers = {"a": server.address, "b": "127.0.0.1:0"}
    stranger = Node("b", authority.issue("node", "b"), peers)
    server.config.settings.own["operator"], stranger.config.settings.own["operator"] = "ci", "sn"
    stranger.start()
    try:
        while not (server.transport._server._logged or stranger.heard.connections):
            stranger.heard.wait_for_attempt()
    finally:
        stranger.transport.stop()
    assert any("another country, currency or time zone" in line for line in server.transport._server._logged)
    assert not stranger.heard.connections


def test_send_queue_is_bounded() -> None:
    outbox = _Outbox(100)
    assert outbox.put(b"x" * 60)
    assert outbox.put(b"x" * 40)
    assert not outbox.put(b"x")
    drained = outbox.drain(b"hello")
    assert [next(drained).frame[:5] for _ in range(2)] == [b"hello", b"xxxxx"]
    assert outbox.put(b"x" * 60)
    outbox.close()
    assert not outbox.put(b"x")
    assert next(drained, None) is None
