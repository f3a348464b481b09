"""A burst of calls waits in the client, so that its retries cannot keep the leader from completing any."""

import asyncio
from collections import deque

import pytest
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from kibubu_client import NotAppliedError, UnknownOutcomeError, hedging, leader
from kibubu_client.attempts import Route
from kibubu_client.call_slots import CALLS_AT_ONCE_MAX, CALLS_AT_ONCE_MIN, SLOW_S, CallSlots
from tests.kibubu_client.scripted import BREAKS, NOT_LEADER, packed


def read(client, token, deadline_s=60):
    request, stub = ledger_pb2.GetBalanceAtRequest(page_token=token), ledger_pb2_grpc.LedgerServiceStub
    return asyncio.ensure_future(client._leader.call(stub, "GetBalanceAt", request, deadline_s, attempt_s_max=60))


async def received(node, count):
    while len(node.batches) < count:
        await asyncio.sleep(0.01)


async def take_all(slots):
    count = 0
    while await slots.take(0):
        count += 1
    return count


async def test_calls_beyond_the_limit_wait_or_are_refused_unsent_and_other_methods_pass(patient, nodes):
    nodes[0].gate.clear()
    nodes[1].script = nodes[2].script = deque([NOT_LEADER])
    burst = [read(patient, "burst") for _ in range(CALLS_AT_ONCE_MAX + 1)]
    await received(nodes[0], CALLS_AT_ONCE_MAX)
    with pytest.raises(NotAppliedError, match="too many calls"):
        await read(patient, "hurried", deadline_s=0.1)
    assert len(nodes[0].batches) == CALLS_AT_ONCE_MAX
    other = asyncio.ensure_future(patient.create_transfers(packed(1)))
    await received(nodes[0], CALLS_AT_ONCE_MAX + 1)
    nodes[0].gate.set()
    await asyncio.gather(other, *burst)
    assert nodes[0].batches.count([b"burst"]) == len(burst)


async def test_a_retry_without_a_slot_keeps_its_unknown_outcome(patient, nodes, monkeypatch):
    answers = iter([True, False])
    monkeypatch.setattr(leader.CallSlots, "take", lambda *_: asyncio.sleep(0, next(answers)))
    nodes[0].script = deque([BREAKS])
    with pytest.raises(UnknownOutcomeError, match="same ID"):
        await read(patient, "first")


async def test_slow_answers_lower_the_limit_and_fast_ones_restore_it():
    slots, limits = CallSlots(), []
    for took_s in [SLOW_S] * 2 + [0] * 20:
        limits.append(await take_all(slots))
        for _ in range(limits[-1]):
            slots.release(took_s)
    assert [*limits[:3], limits[-1]] == [CALLS_AT_ONCE_MAX, CALLS_AT_ONCE_MIN, CALLS_AT_ONCE_MIN, CALLS_AT_ONCE_MAX]


@pytest.mark.parametrize("has_its_turn", [False, True])
async def test_a_cancelled_caller_loses_no_slot(has_its_turn):
    slots = CallSlots()
    await take_all(slots)
    waiting = asyncio.ensure_future(slots.take(60))
    await asyncio.sleep(0)
    if has_its_turn:
        slots.release(0)
    waiting.cancel()
    await asyncio.wait([waiting])
    assert await take_all(slots) == has_its_turn


async def test_one_failed_call_does_not_send_all_unanswered_calls_to_a_follower():
    async def ask(address):
        asked.append(address)
        await asyncio.Future()

    route, asked = Route(("a", "b", "c")), []
    calls = [hedging.HedgedRequest(route, None, ["b", "c"], ask, 0) for _ in range(20)]
    route.move_on("a", "")
    while not asked:
        await asyncio.sleep(0.01)
    for call in calls:
        call.end()
    assert asked == ["b"]


@pytest.mark.parametrize(
    ("last", "timeout_s", "silence_s"),
    [(None, 9, 0.4), ((9.9, 10), 9, 0.4), ((9.75, 10), 9, 0.75), ((7, 10), 9, 1), ((7, 10), 1, 0.4), ((4, 7), 9, 0.4)],
)
def test_hedged_request_waits_longer_just_after_a_slow_response(monkeypatch, last, timeout_s, silence_s):
    monkeypatch.setattr(hedging, "SILENCE_S", 0.4)
    assert hedging.silence_s(last, 10, timeout_s) == silence_s
