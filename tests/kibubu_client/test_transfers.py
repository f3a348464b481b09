"""Packed transfers share calls; a chain stays whole and apart."""

from __future__ import annotations

import asyncio
from collections import deque

import pytest

from kibubu_client import Client, InvalidRequestError
from kibubu_client.records import BATCH_TRANSFERS_MAX, LINKED
from tests.kibubu_client.scripted import (
    NOT_LEADER,
    ScriptedNode,
    packed,
)


async def test_transfers_share_calls_and_each_gets_its_own_replies(client: Client, nodes: list[ScriptedNode]) -> None:
    chains = [packed(10 * number, LINKED) + packed(10 * number + 1) for number in range(1, 20)]
    answers = await asyncio.gather(*(client.transfer(chain) for chain in chains))
    assert [answer["position"].tolist() for answer in answers] == [[10 * n, 10 * n + 1] for n in range(1, 20)]
    assert len(nodes[0].batches) == 1


async def test_an_open_chain_is_closed_by_the_end_of_its_call(client: Client, nodes: list[ScriptedNode]) -> None:
    """Another caller's transfer must not become part of it."""
    await asyncio.gather(client.transfer(packed(1, LINKED)), client.transfer(packed(2)))
    assert [len(batch) for batch in nodes[0].batches] == [1, 1]


@pytest.mark.parametrize("size", [0, 1, 127, 129, (BATCH_TRANSFERS_MAX + 1) * 128])
async def test_malformed_bytes_are_not_even_sent(client: Client, nodes: list[ScriptedNode], size: int) -> None:
    with pytest.raises(InvalidRequestError, match="transfers: must be 1 to 8190 whole records"):
        await client.transfer(bytes(size))
    assert nodes[0].batches == []


async def test_the_largest_batch_fills_a_call(patient: Client, nodes: list[ScriptedNode]) -> None:
    nodes[1].script = nodes[2].script = deque([NOT_LEADER])
    await asyncio.gather(patient.transfer(packed(1) * BATCH_TRANSFERS_MAX), patient.transfer(packed(2)))
    assert sorted(map(len, nodes[0].batches)) == [1, BATCH_TRANSFERS_MAX]
