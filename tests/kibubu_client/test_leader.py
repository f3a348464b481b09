"""The client against real servers that lead, do not lead, break, stall and refuse: it never guesses what happened."""

from __future__ import annotations

import socket
from collections import deque

import pytest

from kibubu_client import Client, InvalidRequestError, NotAppliedError, TlsFiles, UnknownOutcomeError
from tests.kibubu_client.conftest import PATIENCE_S, connected
from tests.kibubu_client.scripted import (
    BREAKS,
    FORBIDDEN,
    FULL,
    INVALID,
    LATE,
    NOT_LEADER,
    OK,
    OLDER,
    ScriptedNode,
    packed,
    payment,
)


@pytest.mark.usefixtures("answered")
async def test_a_follower_names_the_leader_and_the_client_stays_with_it(
    patient: Client, nodes: list[ScriptedNode]
) -> None:
    nodes[0].script, nodes[0].leader = deque([NOT_LEADER]), nodes[2].address
    for number in (1, 2, 3):
        assert (await patient.create_transfers(packed(number)))["position"].tolist() == [number]
    assert [len(node.batches) for node in nodes] == [1, 0, 3]


@pytest.mark.usefixtures("answered")
async def test_without_a_hint_the_others_are_asked_in_turn(patient: Client, nodes: list[ScriptedNode]) -> None:
    nodes[0].script = nodes[1].script = deque([NOT_LEADER])
    await patient.create_transfers(packed(1))
    assert [len(node.batches) for node in nodes] == [1, 1, 1]


@pytest.mark.usefixtures("answered")
async def test_a_hint_that_nobody_knows_is_not_followed(tls: TlsFiles, nodes: list[ScriptedNode]) -> None:
    nodes[0].script, nodes[0].leader = deque([NOT_LEADER]), nodes[2].address
    async with connected(nodes[:2], tls, PATIENCE_S) as client:
        await client.create_transfers(packed(1))
    assert [len(node.batches) for node in nodes] == [1, 1, 0]


@pytest.mark.usefixtures("answered")
async def test_two_that_name_each_other_are_not_asked_without_pause(client: Client, nodes: list[ScriptedNode]) -> None:
    for node, other in ((nodes[0], nodes[1]), (nodes[1], nodes[0])):
        node.script, node.leader = deque([NOT_LEADER]), other.address
    with pytest.raises(NotAppliedError):
        await client.create_transfers(packed(1))
    assert sum(len(node.batches) for node in nodes) < 25  # in a second; without a pause it is hundreds


@pytest.mark.parametrize("word", [BREAKS, LATE, NOT_LEADER, FULL])
@pytest.mark.usefixtures("answered")
async def test_what_may_be_asked_again_is_asked_again_with_the_same_id(
    patient: Client, nodes: list[ScriptedNode], word: str
) -> None:
    for node in nodes:
        node.script = deque([word, OK])
    replies = await patient.create_transfers(packed(77))
    assert replies["position"].tolist() == [77]
    sent = [batch for node in nodes for batch in node.batches]
    assert len(sent) > 1
    assert all(batch == [(77).to_bytes(16, "big")] for batch in sent)


@pytest.mark.parametrize(
    ("word", "ending"),
    [
        (NOT_LEADER, NotAppliedError),
        (FULL, NotAppliedError),
        (BREAKS, UnknownOutcomeError),
        (LATE, UnknownOutcomeError),
    ],
)
@pytest.mark.usefixtures("answered")
async def test_at_the_deadline_the_ending_is_honest(
    client: Client, nodes: list[ScriptedNode], word: str, ending: type[Exception]
) -> None:
    for node in nodes:
        node.script = deque([word])
    with pytest.raises(ending):
        await client.create_transfers(packed(1))
    with pytest.raises(ending):
        await client.pay(payment())


async def test_one_unknown_attempt_makes_the_whole_unknown(client: Client, nodes: list[ScriptedNode]) -> None:
    for node in nodes:
        node.script = deque([NOT_LEADER])
    nodes[0].script = deque([BREAKS, NOT_LEADER])
    with pytest.raises(UnknownOutcomeError):
        await client.create_transfers(packed(1))


@pytest.mark.parametrize(("first", "error"), [(BREAKS, UnknownOutcomeError), (NOT_LEADER, InvalidRequestError)])
@pytest.mark.usefixtures("answered")
async def test_an_older_node_does_not_hide_an_unknown_attempt(
    patient: Client, nodes: list[ScriptedNode], first: str, error: type[Exception]
) -> None:
    """During a rolling upgrade, a new leader may have applied a call that the next node does not implement."""
    nodes[0].script, nodes[1].script = deque([first]), deque([OLDER])
    with pytest.raises(error, match="scripted: older"):
        await patient.create_transfers(packed(1))


async def test_nobody_listens(tls: TlsFiles) -> None:
    """A connection that never came about may as well have broken: gRPC does not tell the two apart."""
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        async with Client([f"127.0.0.1:{deaf.getsockname()[1]}"], tls, deadline_s=0.3) as client:
            with pytest.raises(UnknownOutcomeError):
                await client.pay(payment())


@pytest.mark.parametrize(("word", "complaint"), [(INVALID, "invalid_argument: "), (FORBIDDEN, "permission_denied: ")])
@pytest.mark.usefixtures("answered")
async def test_a_refusal_of_the_form_is_told_at_once(
    patient: Client, nodes: list[ScriptedNode], word: str, complaint: str
) -> None:
    nodes[0].script = deque([word])
    with pytest.raises(InvalidRequestError, match=complaint):
        await patient.create_transfers(packed(1))
    assert [len(node.batches) for node in nodes] == [1, 0, 0]


async def test_a_leader_that_stalls_is_asked_again_elsewhere_within_the_deadline(
    client: Client, nodes: list[ScriptedNode]
) -> None:
    nodes[0].gate.clear()
    assert (await client.pay(payment())).status_name == "ok"
    assert [len(node.batches) for node in nodes] == [1, 1, 0]


async def test_when_all_nodes_stall_the_outcome_is_unknown(client: Client, nodes: list[ScriptedNode]) -> None:
    for node in nodes:
        node.gate.clear()
    with pytest.raises(UnknownOutcomeError):
        await client.pay(payment())
    assert len(nodes[0].batches) == 1


def test_a_client_needs_an_address(tls: TlsFiles) -> None:
    with pytest.raises(ValueError, match="addresses: at least one"):
        Client([], tls)
