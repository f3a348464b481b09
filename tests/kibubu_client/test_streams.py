"""Calls over reusable streams behave like unary calls. The scripted nodes stand behind a real node's role checks."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import grpc
import pytest
from kibubu.ledger.v1 import ledger_pb2_grpc
from kibubu.payments.v1 import payments_pb2_grpc
from kibubu.streams.v1 import streams_pb2, streams_pb2_grpc

from kibubu_client import Client, InvalidRequestError, NotAppliedError, TlsFiles, UnknownOutcomeError, streams
from kibubu_client.channels import server_credentials
from kibubu_client.reasons import reason
from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from node.service.rpc.auth import STREAMED, RoleChecks
from tests.kibubu_client.conftest import PATIENCE_S, connected
from tests.kibubu_client.scripted import FULL, INVALID, NOT_LEADER, OK, ScriptedNode, packed, payment


class CheckedNode(ScriptedNode, grpc.GenericRpcHandler):
    """`begun` lists the service of every gRPC call that was begun."""

    def __init__(self, tls: TlsFiles) -> None:
        super().__init__()
        self.begun: list[str] = []
        self.refuses_certificates = False
        self.server = grpc.aio.server()
        self.server.add_generic_rpc_handlers((self,))
        services = RoleChecks(self.server, lambda shown: self.refuses_certificates)
        ledger_pb2_grpc.add_LedgerServiceServicer_to_server(self, services)
        payments_pb2_grpc.add_PaymentsServiceServicer_to_server(self, services)
        self.address = f"127.0.0.1:{self.server.add_secure_port('127.0.0.1:0', server_credentials(tls))}"

    def service(self, details: grpc.HandlerCallDetails) -> None:
        self.begun.append(details.method.split("/")[1].rpartition(".")[2])


@pytest.fixture(scope="module")
def certificate(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], TlsFiles]:
    folder: Path = tmp_path_factory.mktemp("roles")
    ensure_certificates(folder, [(role, "x") for role in ("node", "operator", "edge")])

    def of(role: str) -> TlsFiles:
        paths = tls_paths(folder, role, "x")
        return TlsFiles(paths.ca, paths.cert, paths.key)

    return of


@pytest.fixture(autouse=True)
def _never_idle(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(streams, "IDLE_S", PATIENCE_S)


@pytest.fixture
async def checked(certificate: Callable[[str], TlsFiles]) -> AsyncIterator[list[CheckedNode]]:
    nodes = [CheckedNode(certificate("node")) for _ in range(2)]
    for node in nodes:
        await node.server.start()
    yield nodes
    for node in nodes:
        node.gate.set()
        await node.server.stop(None)


def method_of(client: Client) -> Any:
    return next(iter(client._leader._methods.values()))


async def until_streaming(client: Client, call: Callable[[], Any]) -> None:
    for _ in range(2):
        await call()
    if (opening := method_of(client)._opening) is not None:
        await opening


@pytest.fixture
async def streaming(checked: list[CheckedNode], certificate: Callable[[str], TlsFiles]) -> AsyncIterator[Client]:
    """A client whose next transfer goes over a stream to the first node."""
    async with connected([*checked], certificate("operator"), PATIENCE_S) as client:
        await until_streaming(client, lambda: client.transfer(packed(1)))
        assert method_of(client)._free
        checked[0].begun.clear()
        checked[0].batches.clear()
        yield client


async def position_of(client: Client, number: int) -> int:
    return int((await client.create_transfers(packed(number)))["position"][0])


async def until_received(node: ScriptedNode) -> None:
    while not node.batches:
        await asyncio.sleep(0.001)


def test_client_proto_and_node_name_the_same_methods() -> None:
    declared = streams_pb2.DESCRIPTOR.services_by_name["StreamsService"].methods_by_name
    assert set(declared) == {path.rpartition("/")[2] for path in STREAMED}
    for path in STREAMED.values():
        unary = streams_pb2.DESCRIPTOR.pool.FindMethodByName(path[1:].replace("/", "."))
        stream = declared[unary.name]
        assert (unary.input_type, unary.output_type) == (stream.input_type, stream.output_type)


async def test_transfers_in_turn_begin_no_further_call(streaming: Client, checked: list[CheckedNode]) -> None:
    assert [await position_of(streaming, number) for number in range(1, 30)] == list(range(1, 30))
    assert checked[0].begun == []


async def test_an_edges_payments_use_a_stream(
    checked: list[CheckedNode], certificate: Callable[[str], TlsFiles]
) -> None:
    async with connected([*checked], certificate("edge"), PATIENCE_S) as client:
        await until_streaming(client, lambda: client.pay(payment()))
        checked[0].begun.clear()
        assert (await client.pay(payment(amount_minor=7))).amount_minor == 7
    assert checked[0].begun == []


async def test_concurrent_calls_get_their_own_answers(streaming: Client, checked: list[CheckedNode]) -> None:
    numbers = list(range(1, 2 * streams.STREAMS_MAX))
    for _ in range(20):
        assert await asyncio.gather(*(position_of(streaming, number) for number in numbers)) == numbers
    assert checked[0].begun.count("StreamsService") < streams.STREAMS_MAX


@pytest.mark.usefixtures("answered")
async def test_a_node_without_streams_is_asked_for_one_only_once(patient: Client, nodes: list[ScriptedNode]) -> None:
    await until_streaming(patient, lambda: patient.transfer(packed(1)))
    for number in range(2, 6):
        assert await position_of(patient, number) == number
        assert method_of(patient)._opening is None
    assert len(nodes[0].batches) == 6


async def test_a_call_with_a_reason_is_a_call_of_its_own(streaming: Client, checked: list[CheckedNode]) -> None:
    with reason("correction"):
        await streaming.transfer(packed(2))
    assert checked[0].begun == ["LedgerService"]


@pytest.mark.usefixtures("answered")
async def test_a_former_leader_sends_the_caller_on(streaming: Client, checked: list[CheckedNode]) -> None:
    checked[0].script, checked[0].leader = deque([NOT_LEADER]), checked[1].address
    assert await position_of(streaming, 5) == 5
    assert [len(node.batches) for node in checked] == [1, 1]


@pytest.mark.parametrize(("word", "error"), [(INVALID, InvalidRequestError), (FULL, NotAppliedError)])
@pytest.mark.usefixtures("answered")
async def test_an_error_keeps_its_meaning(
    streaming: Client, checked: list[CheckedNode], word: str, error: type[Exception]
) -> None:
    checked[0].script, checked[1].script = deque([word]), deque([NOT_LEADER])
    streaming._deadline_s = 1.0
    with pytest.raises(error):
        await streaming.transfer(packed(2))
    checked[0].script, streaming._deadline_s = deque([OK]), PATIENCE_S
    assert await position_of(streaming, 3) == 3


@pytest.mark.usefixtures("answered")
async def test_a_revoked_certificate_sends_nothing_more(streaming: Client, checked: list[CheckedNode]) -> None:
    checked[0].refuses_certificates = True
    with pytest.raises(NotAppliedError, match="certificate"):
        await streaming.transfer(packed(2))
    assert checked[0].batches == []


async def test_a_stream_has_the_roles_of_its_unary_method(
    checked: list[CheckedNode], certificate: Callable[[str], TlsFiles]
) -> None:
    async with connected([*checked], certificate("edge"), PATIENCE_S) as client:
        stream = streams_pb2_grpc.StreamsServiceStub(client._leader.channels[0]).CreateTransfersPacked()
        assert await stream.code() is grpc.StatusCode.PERMISSION_DENIED


async def test_a_late_answer_is_not_taken_for_the_next_one(streaming: Client, checked: list[CheckedNode]) -> None:
    for node in checked:
        node.gate.clear()
    streaming._deadline_s = 0.2
    with pytest.raises(UnknownOutcomeError):
        await position_of(streaming, 2)
    for node in checked:
        node.gate.set()
    streaming._deadline_s = PATIENCE_S
    assert await position_of(streaming, 3) == 3


async def test_the_answer_to_a_cancelled_call_is_dropped(streaming: Client, checked: list[CheckedNode]) -> None:
    checked[0].gate.clear()
    checked[1].script = deque([NOT_LEADER])
    call = asyncio.create_task(position_of(streaming, 2))
    await until_received(checked[0])
    call.cancel()
    with pytest.raises(asyncio.CancelledError):
        await call
    checked[0].gate.set()
    assert await position_of(streaming, 3) == 3


async def test_a_silent_node_is_left_for_one_that_answers(streaming: Client, checked: list[CheckedNode]) -> None:
    checked[0].gate.clear()
    assert await position_of(streaming, 2) == 2
    assert streaming._leader.leader == checked[1].address


@pytest.mark.parametrize("is_in_flight", [False, True])
async def test_a_call_outlives_its_node(streaming: Client, checked: list[CheckedNode], is_in_flight: bool) -> None:
    checked[0].gate.clear()
    call = asyncio.ensure_future(position_of(streaming, 2)) if is_in_flight else None
    if call is not None:
        await until_received(checked[0])
    await checked[0].server.stop(None)
    assert await (call or position_of(streaming, 2)) == 2


async def test_an_idle_stream_is_closed(streaming: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    (stream,) = method_of(streaming)._free
    method_of(streaming)._close_idle()
    assert not stream.done()
    monkeypatch.setattr(streams, "IDLE_S", 0.0)
    method_of(streaming)._close_idle()
    assert stream.cancelled()


@pytest.mark.parametrize(("wait_s", "code"), [(PATIENCE_S, grpc.StatusCode.OK), (0, grpc.StatusCode.CANCELLED)])
async def test_closing_waits_for_idle_streams_to_end_unless_that_takes_too_long(streaming, monkeypatch, wait_s, code):
    monkeypatch.setattr(streams, "CLOSE_S_MAX", wait_s)
    (stream,) = method_of(streaming)._free
    await streaming.close()
    assert (stream.done(), await stream.code()) == (True, code)
