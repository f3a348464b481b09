"""While a node is silent, the others are tried."""

from __future__ import annotations

import asyncio
from collections import deque

import pytest

from kibubu_client import Client, UnknownOutcomeError
from tests.kibubu_client.scripted import (
    BREAKS,
    NOT_LEADER,
    OK,
    ScriptedNode,
    packed,
)


async def test_while_a_node_is_silent_the_others_are_asked(patient: Client, nodes: list[ScriptedNode]) -> None:
    """The first is paused and never answers; the third leads by now."""
    nodes[0].gate.clear()
    nodes[1].script = deque([NOT_LEADER])
    assert (await patient.create_transfers(packed(1)))["position"].tolist() == [1]
    assert [len(node.batches) for node in nodes] == [1, 1, 1]
    assert (await patient.create_transfers(packed(2)))["position"].tolist() == [2]
    assert [len(node.batches) for node in nodes] == [1, 1, 2]  # it stays with who answered


async def test_who_refuses_names_the_leader_and_that_one_is_asked_next(
    patient: Client, nodes: list[ScriptedNode]
) -> None:
    nodes[0].gate.clear()
    nodes[1].script, nodes[1].leader = deque([NOT_LEADER]), nodes[2].address
    nodes[2].script, nodes[2].leader = deque([NOT_LEADER, NOT_LEADER, OK]), nodes[1].address
    assert (await patient.create_transfers(packed(1)))["position"].tolist() == [1]
    # In turn, and whom a refusal names at once, once: second, third; third, second; second, third.
    assert [len(node.batches) for node in nodes] == [1, 3, 3]


async def test_a_slow_leader_that_still_leads_answers(patient: Client, nodes: list[ScriptedNode]) -> None:
    nodes[0].gate.clear()
    nodes[1].script = nodes[2].script = deque([NOT_LEADER])
    answer = asyncio.ensure_future(patient.create_transfers(packed(1)))
    while not (nodes[1].batches and nodes[2].batches):
        await asyncio.sleep(0.01)
    nodes[0].gate.set()
    assert (await answer)["position"].tolist() == [1]
    assert len(nodes[0].batches) == 1


async def test_what_another_node_may_have_done_is_unknown(client: Client, nodes: list[ScriptedNode]) -> None:
    """The silent node then says that it surely did nothing; of the other nobody knows."""
    nodes[0].gate.clear()
    nodes[0].script = nodes[2].script = deque([NOT_LEADER])
    nodes[1].script = deque([BREAKS, NOT_LEADER])
    answer = asyncio.ensure_future(client.create_transfers(packed(1)))
    while not nodes[1].batches:
        await asyncio.sleep(0.01)
    nodes[0].gate.set()
    with pytest.raises(UnknownOutcomeError):
        await answer


async def test_a_caller_that_gives_up_is_cancelled(client: Client, nodes: list[ScriptedNode]) -> None:
    nodes[0].gate.clear()
    answer = asyncio.ensure_future(client.create_transfers(packed(1)))
    while not nodes[0].batches:
        await asyncio.sleep(0.01)
    answer.cancel()
    with pytest.raises(asyncio.CancelledError):
        await answer


async def test_one_scout_asks_for_all_silent_calls(patient: Client, nodes: list[ScriptedNode]) -> None:
    """Twenty calls hang at the first node; the others refuse, and are not flooded. Then one of them leads."""
    nodes[0].gate.clear()
    nodes[1].script = nodes[2].script = deque([NOT_LEADER])
    answers = [asyncio.ensure_future(patient.create_transfers(packed(number))) for number in range(1, 21)]
    while len(nodes[1].batches) + len(nodes[2].batches) < 2:
        await asyncio.sleep(0.01)
    scouted = {batch[0] for node in nodes[1:] for batch in node.batches}
    assert len(scouted) == 1
    nodes[2].script = deque([OK])
    found = await asyncio.gather(*answers)
    assert [answer["position"].tolist() for answer in found] == [[number] for number in range(1, 21)]
