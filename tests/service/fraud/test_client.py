"""The call to the sidecar over real gRPC: only an honest answer counts, and a silent one is not waited for again."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import numpy as np
import pytest
from kibubu.fraud.v1 import fraud_pb2, fraud_pb2_grpc
from prometheus_client import CollectorRegistry

from kibubu_shared.admin.access.certificates import TlsPaths, ensure_certificates, tls_paths
from node.ledger import features
from node.ledger.statuses import FraudDecision
from node.service.fraud import client as fraud_client
from node.service.fraud.client import MISSES_TO_OPEN, OPEN_S, BadAnswerError, Breaker, FraudClient, checked_scores
from node.service.fraud.thresholds import decision_without_score, thresholds_from
from node.service.rpc.auth import load_server_credentials
from node.service.rpc.metrics import NodeMetrics

Answer = Callable[[fraud_pb2.ScoreRequest], fraud_pb2.ScoreResponse]
ROWS = np.zeros((2, features.FEATURE_COUNT), dtype=np.float32)


def good(request: fraud_pb2.ScoreRequest) -> fraud_pb2.ScoreResponse:
    n = request.rows
    return fraud_pb2.ScoreResponse(
        probabilities=np.full(n, 0.25, "<f4").tobytes(), reasons=bytes(3 * n), decisions=b"\1" * n, model_version=7
    )


class Sidecar(fraud_pb2_grpc.FraudServiceServicer):
    def __init__(self) -> None:
        self.answer: Answer = good
        self.pause_s, self.turn = 0.0, asyncio.Lock()
        self.calls = self.schema = 0
        self.answers_each = 1
        self.first_calls: asyncio.Queue[None] = asyncio.Queue()

    async def ScoreStream(  # noqa: N802
        self, requests: AsyncIterator[fraud_pb2.ScoreRequest], context: Any
    ) -> AsyncIterator[fraud_pb2.ScoreResponse]:
        async for request in requests:
            self.calls += 1
            async with self.turn:
                pass  # A test holds the lock to delay the answer.
            await asyncio.sleep(self.pause_s)
            for _ in range(self.answers_each):
                yield self.answer(request)

    async def GetModel(self, request: fraud_pb2.GetModelRequest, context: Any) -> fraud_pb2.GetModelResponse:  # noqa: N802
        self.first_calls.put_nowait(None)
        return fraud_pb2.GetModelResponse(feature_schema=self.schema)


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], TlsPaths]:
    folder = tmp_path_factory.mktemp("certificates")
    ensure_certificates(folder, [("fraud", "fraud"), ("node", "n1")])
    return lambda role: tls_paths(folder, role, "fraud" if role == "fraud" else "n1")


@pytest.fixture
async def sidecar() -> Sidecar:
    return Sidecar()


async def serve(sidecar: Sidecar, paths: TlsPaths, port: int = 0) -> tuple[grpc.aio.Server, int]:
    server = grpc.aio.server()
    fraud_pb2_grpc.add_FraudServiceServicer_to_server(sidecar, server)
    port = server.add_secure_port(f"127.0.0.1:{port}", load_server_credentials(paths.ca, paths.cert, paths.key))
    await server.start()
    return server, port


@pytest.fixture
async def client(sidecar: Sidecar, certificates: Callable[[str], TlsPaths]) -> AsyncIterator[FraudClient]:
    server, port = await serve(sidecar, certificates("fraud"))
    mine = certificates("node")
    client = FraudClient(f"127.0.0.1:{port}", mine.ca, mine.cert, mine.key, 1_000, NodeMetrics(CollectorRegistry()))
    yield client
    await client.close()
    await server.stop(None)


async def test_scores_come_back_row_by_row(client: FraudClient, sidecar: Sidecar) -> None:
    scores = await client.score(ROWS)
    assert scores is not None
    assert scores.probabilities.tolist() == [0.25, 0.25]
    assert scores.decisions.tolist() == [FraudDecision.ALLOW, FraudDecision.ALLOW]
    assert (scores.reasons.shape, scores.model_version) == ((2, 3), 7)


async def test_a_sidecar_of_the_first_release_gets_the_features_it_knows(client: FraudClient, sidecar: Sidecar) -> None:
    requests: list[fraud_pb2.ScoreRequest] = []
    sidecar.schema = features.schema_of(features.FIRST_FEATURE_COUNT)
    sidecar.answer = lambda request: requests.append(request) or good(request)
    await client._probe(client._connection)
    assert await client.score(ROWS) is not None
    assert [(one.feature_schema, len(one.features)) for one in requests] == [(sidecar.schema, 2 * 44 * 4)]


async def test_it_connects_before_the_first_payment_and_again_after_a_restart(
    sidecar: Sidecar, certificates: Callable[[str], TlsPaths]
) -> None:
    server, port = await serve(sidecar, certificates("fraud"))
    mine = certificates("node")
    client = FraudClient(f"127.0.0.1:{port}", mine.ca, mine.cert, mine.key, 1_000, NodeMetrics(CollectorRegistry()))
    kept = asyncio.create_task(client.keep_connected())
    await asyncio.wait_for(sidecar.first_calls.get(), 30)  # nobody has paid yet
    await server.stop(None)
    server, _ = await serve(sidecar, certificates("fraud"), port)
    await asyncio.wait_for(sidecar.first_calls.get(), 30)
    assert sidecar.calls == 0
    kept.cancel()
    await client.close()
    await server.stop(None)


async def test_each_question_has_its_own_answer_though_one_before_was_given_up(
    client: FraudClient, sidecar: Sidecar
) -> None:
    def numbered(request: fraud_pb2.ScoreRequest) -> fraud_pb2.ScoreResponse:
        answer = good(request)
        answer.model_version = request.rows
        return answer

    def rows(count: int) -> np.ndarray:
        return np.zeros((count, features.FEATURE_COUNT), dtype=np.float32)

    sidecar.answer = numbered
    assert await client.score(ROWS) is not None
    client._deadline_s, sent = 10.0, asyncio.Event()
    async with sidecar.turn:
        given_up = asyncio.create_task(client.score(rows(50), sent.set))
        await sent.wait()
        given_up.cancel()
        await asyncio.wait([given_up])
    scores = await asyncio.gather(*(client.score(rows(count)) for count in range(1, 40)))
    assert [found.model_version if found else 0 for found in scores] == list(range(1, 40))
    assert sidecar.calls == 41


async def test_answers_that_nobody_asked_for_end_the_stream_and_not_the_scoring(
    client: FraudClient, sidecar: Sidecar
) -> None:
    sidecar.answers_each = 2
    await client.score(ROWS)
    await asyncio.gather(*client._connection.stream._readers)
    sidecar.answers_each = 1
    scores = await asyncio.gather(*(client.score(ROWS) for _ in range(5)))
    assert None not in scores


async def test_when_the_sidecar_ends_everybody_hears_it_at_once_and_the_next_one_is_asked_anew(
    sidecar: Sidecar, certificates: Callable[[str], TlsPaths]
) -> None:
    server, port = await serve(sidecar, certificates("fraud"))
    mine, metrics = certificates("node"), NodeMetrics(CollectorRegistry())
    client = FraudClient(f"127.0.0.1:{port}", mine.ca, mine.cert, mine.key, 30_000, metrics)
    assert await client.score(ROWS) is not None
    sidecar.pause_s = 60.0
    waiting = [asyncio.create_task(client.score(ROWS)) for _ in range(2)]
    while sidecar.calls < 2:
        await asyncio.sleep(0.001)
    await server.stop(None)
    assert await asyncio.wait_for(asyncio.gather(*waiting), 10) == [None, None]
    sidecar.pause_s = 0.0
    server, _ = await serve(sidecar, certificates("fraud"), port)
    async with asyncio.timeout(30):
        while await client.score(ROWS) is None:
            await asyncio.sleep(0.05)
    await client.close()
    await server.stop(None)


class Elsewhere(fraud_pb2_grpc.FraudServiceServicer):
    """Answers on threads of its own, after a while."""

    def ScoreStream(  # noqa: N802
        self, requests: Iterator[fraud_pb2.ScoreRequest], context: Any
    ) -> Iterator[fraud_pb2.ScoreResponse]:
        for request in requests:
            time.sleep(0.2)
            yield good(request)


async def test_an_answer_that_came_while_the_node_itself_was_busy_counts(
    certificates: Callable[[str], TlsPaths],
) -> None:
    server, own, mine = grpc.server(ThreadPoolExecutor(2)), certificates("fraud"), certificates("node")
    fraud_pb2_grpc.add_FraudServiceServicer_to_server(Elsewhere(), server)
    port = server.add_secure_port("127.0.0.1:0", load_server_credentials(own.ca, own.cert, own.key))
    server.start()
    client = FraudClient(f"127.0.0.1:{port}", mine.ca, mine.cert, mine.key, 10_000, NodeMetrics(CollectorRegistry()))
    assert await client.score(ROWS) is not None
    client._deadline_s, sent = 1.0, asyncio.Event()
    asked = asyncio.create_task(client.score(ROWS, sent.set))
    await sent.wait()
    time.sleep(1.5)
    assert await asked is not None
    await client.close()
    server.stop(None).wait()


class Firewall:
    """Passes bytes on, until it forgets its connections: they stay open, and nothing gets through. New ones work."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._known: list[asyncio.Event] = []
        self._open: list[asyncio.StreamWriter] = []

    async def __aenter__(self) -> Firewall:
        self._server = await asyncio.start_server(self._pass_on, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()
        for end in self._open:
            end.close()
            with contextlib.suppress(OSError):
                await end.wait_closed()

    def forget(self) -> None:
        for forgotten in self._known:
            forgotten.set()

    async def _pass_on(self, caller: asyncio.StreamReader, back: asyncio.StreamWriter) -> None:
        forgotten = asyncio.Event()
        self._known.append(forgotten)
        callee, there = await asyncio.open_connection("127.0.0.1", self._port)
        self._open += [back, there]

        async def one_way(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
            with contextlib.suppress(OSError):
                while data := await source.read(65_536):
                    if not forgotten.is_set():
                        target.write(data)
            target.close()

        await asyncio.gather(one_way(caller, there), one_way(callee, back))


@pytest.fixture
async def behind_firewall(
    sidecar: Sidecar, certificates: Callable[[str], TlsPaths]
) -> AsyncIterator[tuple[Firewall, FraudClient]]:
    server, port = await serve(sidecar, certificates("fraud"))
    mine, metrics = certificates("node"), NodeMetrics(CollectorRegistry())
    async with Firewall(port) as firewall:
        client = FraudClient(firewall.address, mine.ca, mine.cert, mine.key, 10_000, metrics)
        yield firewall, client
        await client.close()
        await server.stop(None)


async def test_a_connection_that_was_forgotten_on_the_way_is_made_anew_after_a_few_misses(
    behind_firewall: tuple[Firewall, FraudClient],
) -> None:
    firewall, client = behind_firewall
    now = [0.0]
    client._breaker = Breaker(lambda: now[0])
    assert await client.score(ROWS) is not None
    firewall.forget()
    client._deadline_s = 0.01
    assert [await client.score(ROWS) for _ in range(MISSES_TO_OPEN)] == [None] * MISSES_TO_OPEN
    client._deadline_s, now[0] = 30.0, OPEN_S
    assert await client.score(ROWS) is not None


async def test_it_moves_to_another_sidecar_behind_the_same_address_when_its_own_stops(
    certificates: Callable[[str], TlsPaths],
) -> None:
    """The proxy stands for a Kubernetes Service, which sends only new connections to the other sidecar."""
    evicted, other, mine = Sidecar(), Sidecar(), certificates("node")
    first, first_port = await serve(evicted, certificates("fraud"))
    second, second_port = await serve(other, certificates("fraud"))
    async with Firewall(first_port) as service:
        client = FraudClient(service.address, mine.ca, mine.cert, mine.key, 10_000, NodeMetrics(CollectorRegistry()))
        kept = asyncio.create_task(client.keep_connected())
        assert await client.score(ROWS) is not None
        service._port, stream = second_port, client._connection.stream.open()
        await first.stop(0.1)
        await stream.code()  # A request on the ending stream would be unscored.
        await asyncio.wait_for(other.first_calls.get(), 30)
        assert await client.score(ROWS) is not None
        assert (evicted.calls, other.calls) == (1, 1)
        kept.cancel()
        await client.close()
    await second.stop(None)


async def test_probes_share_one_wait_for_the_state(
    client: FraudClient, sidecar: Sidecar, monkeypatch: pytest.MonkeyPatch
) -> None:
    """gRPC keeps every cancelled wait in memory while the connection stays ready."""
    monkeypatch.setattr(fraud_client, "PROBE_EVERY_S", 0.01)
    channel, states = client._connection.channel, []
    wait = channel.wait_for_state_change
    monkeypatch.setattr(channel, "wait_for_state_change", lambda state: states.append(state) or wait(state))
    kept = asyncio.create_task(client.keep_connected())
    for _ in range(4):
        await asyncio.wait_for(sidecar.first_calls.get(), 30)
    kept.cancel()
    assert states.count(grpc.ChannelConnectivity.READY) == 1


async def test_a_forgotten_connection_is_found_while_nobody_pays(
    behind_firewall: tuple[Firewall, FraudClient], sidecar: Sidecar, monkeypatch: pytest.MonkeyPatch
) -> None:
    firewall, client = behind_firewall
    monkeypatch.setattr(fraud_client, "PROBE_EVERY_S", 0.01)
    kept = asyncio.create_task(client.keep_connected())
    for _ in range(3):
        await asyncio.wait_for(sidecar.first_calls.get(), 30)
    monkeypatch.setattr(fraud_client, "FIRST_CALL_S", 0.5)
    firewall.forget()
    while not sidecar.first_calls.empty():
        sidecar.first_calls.get_nowait()
    await asyncio.wait_for(sidecar.first_calls.get(), 30)
    kept.cancel()


async def test_costs_in_force_go_with_the_question(client: FraudClient, sidecar: Sidecar) -> None:
    asked: list[fraud_pb2.ScoreRequest] = []
    sidecar.answer = lambda request: asked.append(request) or good(request)
    first = await client.score(ROWS)
    client._thresholds = lambda: thresholds_from(b"wrong_hold_minor = 7", 3)
    second = await client.score(ROWS)
    assert first is not None
    assert second is not None
    assert (first.thresholds_version, second.thresholds_version) == (0, 3)
    assert not asked[0].HasField("costs")
    assert (asked[1].costs.wrong_hold_minor, asked[1].costs.loss_share) == (7, 0.9)


@pytest.mark.parametrize(
    "bad",
    [
        fraud_pb2.ScoreResponse(),
        fraud_pb2.ScoreResponse(probabilities=bytes(4), reasons=bytes(6), decisions=b"\1\1"),
        fraud_pb2.ScoreResponse(probabilities=bytes(8), reasons=bytes(5), decisions=b"\1\1"),
        fraud_pb2.ScoreResponse(probabilities=bytes(8), reasons=bytes(6), decisions=b"\1"),
        fraud_pb2.ScoreResponse(probabilities=bytes(8), reasons=bytes(6), decisions=b"\1\0"),
        fraud_pb2.ScoreResponse(probabilities=bytes(8), reasons=bytes(6), decisions=b"\1\4"),
        fraud_pb2.ScoreResponse(
            probabilities=np.array([0.5, np.nan], "<f4").tobytes(), reasons=bytes(6), decisions=b"\1\1"
        ),
        fraud_pb2.ScoreResponse(
            probabilities=np.array([0.5, 1.5], "<f4").tobytes(), reasons=bytes(6), decisions=b"\1\1"
        ),
    ],
)
async def test_an_answer_that_does_not_fit_is_no_answer(
    client: FraudClient, sidecar: Sidecar, bad: fraud_pb2.ScoreResponse
) -> None:
    with pytest.raises(BadAnswerError):
        checked_scores(bad, 2)
    sidecar.answer = lambda _: bad
    assert await client.score(ROWS) is None


async def test_a_slow_sidecar_is_left_alone_after_a_few_misses(client: FraudClient, sidecar: Sidecar) -> None:
    assert await client.score(ROWS) is not None
    client._deadline_s = 0.01
    sidecar.pause_s = 60.0
    for _ in range(MISSES_TO_OPEN + 5):
        assert await client.score(ROWS) is None
    assert sidecar.calls <= 1 + MISSES_TO_OPEN


def test_the_breaker_lets_one_try_through_and_closes_on_success() -> None:
    now = [0.0]
    breaker = Breaker(lambda: now[0])
    for _ in range(MISSES_TO_OPEN):
        assert breaker.lets_through()
        breaker.missed()
    assert not breaker.lets_through()
    now[0] += OPEN_S
    assert breaker.lets_through()
    assert not breaker.lets_through()  # the others wait for that one
    breaker.missed()
    now[0] += OPEN_S / 2
    assert not breaker.lets_through()
    now[0] += OPEN_S
    assert breaker.lets_through()
    breaker.answered()
    assert breaker.lets_through()
    assert breaker.lets_through()


@pytest.mark.parametrize(
    ("amount_minor", "decision"),
    [
        (1, FraudDecision.ALLOW_UNSCORED),
        (100_000, FraudDecision.ALLOW_UNSCORED),
        (100_001, FraudDecision.HOLD_UNSCORED),
    ],
)
def test_the_policy_without_a_score(amount_minor: int, decision: FraudDecision) -> None:
    assert decision_without_score(amount_minor, 100_000) is decision
