"""Payments, quotes and languages share calls, and each gets its own honest outcome."""

from __future__ import annotations

import asyncio
from collections import deque

import pytest
from kibubu.payments.v1 import payments_pb2

from kibubu_client import Client, InvalidRequestError, NotAppliedError, UnknownOutcomeError
from kibubu_client.payments import PAYMENT_CALLS_IN_FLIGHT_MAX, PAYMENTS_IN_CALL_MAX
from tests.kibubu_client.scripted import (
    NOT_LEADER,
    OK,
    ScriptedNode,
    payment,
)

UNAVAILABLE, DEADLINE, INVALID_CODE, EXHAUSTED = 14, 4, 3, 8


@pytest.mark.usefixtures("answered")
async def test_payments_that_come_together_share_a_call(patient: Client, nodes: list[ScriptedNode]) -> None:
    outcomes = await asyncio.gather(*(patient.pay(payment(amount_minor=number)) for number in range(1, 101)))
    assert [outcome.amount_minor for outcome in outcomes] == list(range(1, 101))
    assert len(nodes[0].batches) == 1


@pytest.mark.parametrize("code", [DEADLINE, UNAVAILABLE, EXHAUSTED])
@pytest.mark.usefixtures("answered")
async def test_a_payment_without_an_outcome_is_asked_again_with_its_id(
    patient: Client, nodes: list[ScriptedNode], code: int
) -> None:
    nodes[0].item_codes = deque([code, code])
    wanted = payment()
    assert (await patient.pay(wanted)).status_name == "ok"
    assert nodes[0].batches == [[wanted.payment.payment_id]] * 3


@pytest.mark.parametrize(
    ("codes", "ending"),
    [
        ([UNAVAILABLE] * 99, NotAppliedError),
        ([EXHAUSTED] * 99, NotAppliedError),
        ([DEADLINE] + [UNAVAILABLE] * 99, UnknownOutcomeError),
        ([13] + [UNAVAILABLE] * 99, UnknownOutcomeError),  # a code that is nowhere defined promises nothing
        ([INVALID_CODE], InvalidRequestError),
    ],
)
@pytest.mark.usefixtures("answered")
async def test_a_payments_ending_is_honest(
    client: Client, nodes: list[ScriptedNode], codes: list[int], ending: type[Exception]
) -> None:
    nodes[0].item_codes = deque(codes)
    with pytest.raises(ending):
        await client.pay(payment())


async def test_unknown_stays_unknown_when_the_leader_is_gone_afterwards(
    client: Client, nodes: list[ScriptedNode]
) -> None:
    nodes[0].item_codes = deque([DEADLINE])
    nodes[0].script = deque([OK, NOT_LEADER])
    nodes[1].script = nodes[2].script = deque([NOT_LEADER])
    with pytest.raises(UnknownOutcomeError):
        await client.pay(payment())


@pytest.mark.usefixtures("answered")
async def test_one_bad_payment_does_not_harm_those_beside_it(patient: Client, nodes: list[ScriptedNode]) -> None:
    nodes[0].item_codes = deque([0, INVALID_CODE, 0])
    ends = await asyncio.gather(*(patient.pay(payment()) for _ in range(3)), return_exceptions=True)
    assert [type(end) for end in ends] == [payments_pb2.Outcome, InvalidRequestError, payments_pb2.Outcome]


async def test_who_waited_too_long_behind_others_surely_did_not_pay(client: Client, nodes: list[ScriptedNode]) -> None:
    """All calls that may be open at once hang, at every node; what waits behind them is never sent."""
    for node in nodes:
        node.gate.clear()
    hanging = []
    for _ in range(PAYMENT_CALLS_IN_FLIGHT_MAX):
        hanging.append(asyncio.ensure_future(client.pay(payment())))
        while len(nodes[0].batches) < len(hanging):
            await asyncio.sleep(0)
    late = payment()
    with pytest.raises((NotAppliedError, UnknownOutcomeError)) as caught:
        await client.pay(late)
    sent = any(late.payment.payment_id in batch for node in nodes for batch in node.batches)
    assert caught.type is (UnknownOutcomeError if sent else NotAppliedError)
    for task in hanging:
        with pytest.raises(UnknownOutcomeError):
            await task


@pytest.mark.usefixtures("answered")
async def test_quotes_and_languages_share_calls_and_each_gets_its_own(
    patient: Client, nodes: list[ScriptedNode]
) -> None:
    payees = [str(number) for number in range(100)]
    quotes = await asyncio.gather(*(patient.quote(payments_pb2.Payment(payee=payee)) for payee in payees))
    assert [quote.payee_name for quote in quotes] == payees
    asked = (patient.language(f"2547000000{number}", "KES", deadline_s=5) for number in range(10, 99))
    assert await asyncio.gather(*asked) == [str(number) for number in range(10, 99)]
    assert [len(batch) for batch in nodes[0].batches] == [100, 89]


@pytest.mark.parametrize("rest", [[], [1]])
async def test_one_more_than_a_call_holds_goes_in_the_next(
    patient: Client, nodes: list[ScriptedNode], rest: list[int]
) -> None:
    nodes[1].script = nodes[2].script = deque([NOT_LEADER])
    count = PAYMENTS_IN_CALL_MAX + len(rest)
    await asyncio.gather(*(patient.pay(payment()) for _ in range(count)))
    await asyncio.gather(*(patient.quote(payments_pb2.Payment()) for _ in range(count)))
    await asyncio.gather(*(patient.language("254712000001", "KES", deadline_s=60) for _ in range(count)))
    assert sorted(map(len, nodes[0].batches)) == sorted([PAYMENTS_IN_CALL_MAX, *rest] * 3)
