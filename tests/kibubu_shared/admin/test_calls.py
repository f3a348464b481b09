"""The commands' own caller against real servers: it follows the leader and says honestly how a call ended."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
from kibubu.bulk.v1 import bulk_pb2
from kibubu.business.v1 import keys_pb2
from kibubu.config.v1 import config_pb2
from kibubu.customers.v1 import customers_pb2, personal_data_pb2
from kibubu.fraud.v1 import fraud_pb2
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc
from kibubu.overdraft.v1 import overdraft_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.rails.v1 import rails_pb2

from kibubu_client import pack_transfer
from kibubu_client.errors import InvalidRequestError, KibubuError, NotAppliedError, UnknownOutcomeError
from kibubu_shared.admin.access.certificates import TlsPaths, ensure_certificates, tls_paths
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.reports import books
from tests.kibubu_client.scripted import BREAKS, FORBIDDEN, FULL, INVALID, LATE, NOT_LEADER, OK, OLDER, ScriptedNode

REQUEST = ledger_pb2.CreateTransfersPackedRequest(transfers=pack_transfer(7, 1, 2, 5, ledger=404, code=9))


@pytest.fixture
def tls(tmp_path: Path) -> TlsPaths:
    ensure_certificates(tmp_path, [("node", "both")])
    return tls_paths(tmp_path, "node", "both")


@pytest.fixture
async def nodes(tls: TlsPaths) -> AsyncIterator[list[ScriptedNode]]:
    nodes = [ScriptedNode() for _ in range(3)]
    servers = [await node.start(tls) for node in nodes]
    yield nodes
    await asyncio.gather(*(server.stop(None) for server in servers))


@pytest.fixture
def only_pauses_take_time(monkeypatch):
    pauses = []
    monkeypatch.setattr(
        "kibubu_shared.admin.calls.time", SimpleNamespace(monotonic=lambda: sum(pauses), sleep=pauses.append)
    )
    monkeypatch.setattr("kibubu_client.attempts.Attempts.timeout_s", lambda *_: 60)


async def ask(nodes: list[ScriptedNode], tls: TlsPaths) -> ledger_pb2.CreateTransfersPackedResponse:
    def call() -> ledger_pb2.CreateTransfersPackedResponse:
        with Caller([node.address for node in nodes], tls, deadline_s=0.6) as caller:
            return caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).CreateTransfersPacked, REQUEST)

    return await asyncio.to_thread(call)


@pytest.mark.parametrize("word", [BREAKS, LATE, NOT_LEADER, FULL])
@pytest.mark.usefixtures("only_pauses_take_time")
async def test_what_may_be_asked_again_is_asked_again(nodes: list[ScriptedNode], tls: TlsPaths, word: str) -> None:
    for node in nodes:
        node.script = deque([word, OK])
    assert len((await ask(nodes, tls)).replies) == 64
    assert sum(len(node.batches) for node in nodes) > 1


@pytest.mark.usefixtures("only_pauses_take_time")
async def test_a_named_leader_is_asked_at_once(nodes: list[ScriptedNode], tls: TlsPaths) -> None:
    nodes[0].script, nodes[0].leader = deque([NOT_LEADER]), nodes[2].address
    await ask(nodes, tls)
    assert [len(node.batches) for node in nodes] == [1, 0, 1]


@pytest.mark.parametrize(
    ("words", "ending"),
    [
        ([NOT_LEADER], NotAppliedError), ([FULL], NotAppliedError), ([BREAKS], UnknownOutcomeError),
        ([LATE], UnknownOutcomeError), ([BREAKS, NOT_LEADER], UnknownOutcomeError),
        ([BREAKS, OLDER], UnknownOutcomeError),
    ],
)  # fmt: skip
@pytest.mark.usefixtures("only_pauses_take_time")
async def test_at_the_deadline_the_ending_is_honest(
    nodes: list[ScriptedNode], tls: TlsPaths, words: list[str], ending: type[KibubuError]
) -> None:
    for node in nodes:
        node.script = deque(words)
    with pytest.raises(ending):
        await ask(nodes, tls)


@pytest.mark.parametrize(("word", "complaint"), [(INVALID, "invalid argument"), (FORBIDDEN, "permission denied")])
@pytest.mark.usefixtures("only_pauses_take_time")
async def test_a_refusal_is_told_at_once(nodes: list[ScriptedNode], tls: TlsPaths, word: str, complaint: str) -> None:
    nodes[0].script = deque([word])
    with pytest.raises(KibubuError, match=complaint) as caught:
        await ask(nodes, tls)
    assert type(caught.value) is InvalidRequestError
    assert [len(node.batches) for node in nodes] == [1, 0, 0]


@pytest.mark.parametrize(
    ("word", "ending"), [(NOT_LEADER, NotAppliedError), (BREAKS, UnknownOutcomeError), (INVALID, InvalidRequestError)]
)
async def test_one_attempt_at_one_node_is_as_honest(
    nodes: list[ScriptedNode], tls: TlsPaths, word: str, ending: type[KibubuError]
) -> None:
    nodes[1].script = deque([word])

    def call() -> None:
        with Caller([nodes[0].address], tls) as caller:
            method = ledger_pb2_grpc.LedgerServiceStub
            caller.one(nodes[1].address, lambda c: method(c).CreateTransfersPacked, REQUEST, timeout_s=5)

    with pytest.raises(KibubuError) as caught:
        await asyncio.to_thread(call)
    assert type(caught.value) is ending


def balance(nodes: list[ScriptedNode], tls: TlsPaths) -> int:
    with Caller([node.address for node in nodes], tls, deadline_s=0.6) as caller:
        return books.balance_at(caller, 1, 1)


async def test_a_report_is_made_by_one_follower(nodes: list[ScriptedNode], tls: TlsPaths) -> None:
    nodes[1].script = deque([NOT_LEADER])  # it has not come so far
    assert await asyncio.to_thread(balance, nodes, tls) == 5
    assert [node.batches for node in nodes] == [[], [[b""]], [[b""], [b"7"]]]


@pytest.mark.parametrize(("word", "asked"), [(LATE, 1), (FULL, 6), (INVALID, 1)])
async def test_a_report_is_not_begun_anew_while_a_node_may_be_at_it(
    nodes: list[ScriptedNode], tls: TlsPaths, word: str, asked: int
) -> None:
    for node in nodes:
        node.script = deque([word])
    with pytest.raises(KibubuError) as caught:
        await asyncio.to_thread(balance, nodes, tls)
    assert not isinstance(caught.value, UnknownOutcomeError)  # it was only read
    assert sum(len(node.batches) for node in nodes) <= asked


@pytest.mark.parametrize("word", [BREAKS, LATE])
async def test_no_reading_has_an_unknown_outcome(nodes: list[ScriptedNode], tls: TlsPaths, word: str) -> None:
    for node in nodes:
        node.script = deque([word])
    request = ledger_pb2.GetBalanceAtRequest()

    def call(way: str) -> None:
        with Caller([node.address for node in nodes], tls, deadline_s=0.3) as caller:
            ask = caller.leader if way == "leader" else partial(caller.one, nodes[0].address)
            ask(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).GetBalanceAt, request)

    for way in ("leader", "one"):
        with pytest.raises(NotAppliedError):
            await asyncio.to_thread(call, way)


@pytest.mark.parametrize(
    ("message", "ending"),
    [
        (config_pb2.PreviewDocumentRequest(), NotAppliedError),
        (rails_pb2.FindCustomerRequest(), NotAppliedError),
        (payments_pb2.IdentifyNumbersRequest(), NotAppliedError),
        (keys_pb2.CheckCredentialRequest(), NotAppliedError),
        (fraud_pb2.ScoreRequest(), NotAppliedError),
        (bulk_pb2.SubmitBatchPageRequest(validate_only=True), NotAppliedError),
        (overdraft_pb2.SetOverdraftLimitsRequest(validate_only=True), NotAppliedError),
        (personal_data_pb2.ProposeErasureRequest(validate_only=True), NotAppliedError),
        (personal_data_pb2.ProposeErasureRequest(), UnknownOutcomeError),
        (customers_pb2.CheckPinRequest(), UnknownOutcomeError),
        (payments_pb2.CheckIdentityRequest(), UnknownOutcomeError),
    ],
)
@pytest.mark.usefixtures("only_pauses_take_time")
async def test_timeout_has_an_unknown_outcome_only_if_the_request_can_write(
    nodes: list[ScriptedNode], tls: TlsPaths, message: object, ending: type[KibubuError]
) -> None:
    def timing_out(channel):
        return channel.unary_unary("/kibubu.ledger.v1.LedgerService/GetBalanceAt", lambda _: b"")

    nodes[0].script = deque([LATE])
    with Caller([nodes[0].address], tls, deadline_s=0.3) as caller:
        for call in (caller.leader, partial(caller.one, nodes[0].address)):
            with pytest.raises(ending):
                await asyncio.to_thread(call, timing_out, message)


async def test_a_report_is_made_by_a_node_that_knows_it(nodes: list[ScriptedNode], tls: TlsPaths) -> None:
    for node in nodes:
        node.script = deque([OLDER])
    with pytest.raises(NotAppliedError, match="upgrade them first"):
        await asyncio.to_thread(balance, nodes, tls)
    nodes[0].script = deque([OK])
    assert await asyncio.to_thread(balance, nodes, tls) == 5


@pytest.mark.usefixtures("only_pauses_take_time")
async def test_request_finds_the_rpc_that_it_is_named_after(nodes: list[ScriptedNode], tls: TlsPaths) -> None:
    with Caller([nodes[0].address], tls) as caller:
        response = await asyncio.to_thread(ask_leader, caller, REQUEST)
    assert isinstance(response, ledger_pb2.CreateTransfersPackedResponse)
    assert response == await ask(nodes, tls)
