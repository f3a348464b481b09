"""A connector's retry gets the sends of a lost response, and no payment is both sent and refunded."""

import asyncio

import pytest
from kibubu.rails.v1 import rails_pb2 as pb

from node.ledger.columns import AccountFlag
from node.service.payments import log_follower
from tests.service.products.rails.exchange import PRICE_MINOR, Exchange
from tests.service.street import AbortedError

FIRST, OTHER = b"a" * 16, b"b" * 16


@pytest.fixture
async def exchange(node):
    return Exchange(node)


async def sends(exchange, claim_id):
    capacities = [{"partner": "alpha", "sends_max": 5}] * 2  # Naming a partner twice must double nothing.
    response = await exchange.call("ClaimPayments", "connector/a", capacities=capacities, claim_id=claim_id)
    return [int.from_bytes(one.payment_id) for one in response.claims]


def freeze(exchange):
    exchange.node.command(change_flags={"account_number": exchange.accounts["wanjiku"], "add": AccountFlag.FROZEN})


async def test_only_a_retry_gets_the_sends_again_even_from_new_leaders(exchange):
    await exchange.buy(1)
    for _ in range(3):
        assert [await sends(exchange, one) for one in (FIRST, OTHER, b"", FIRST)] == [[1], [], [], [1]]
        exchange.new_leader()
    await exchange.report(1, pb.OUTCOME_SETTLED)
    assert exchange.money() == (PRICE_MINOR, PRICE_MINOR)
    changes = (await exchange.call("GetOutgoingPayment", payment_id=(1).to_bytes(16))).changes
    assert [one.state for one in changes] == [pb.STATE_RESERVED, pb.STATE_SENDING, pb.STATE_SETTLED]


@pytest.mark.parametrize("limit", ["ENTRIES_IN_READ_MAX", "OLDER_PAYMENTS_MAX"])
async def test_a_retry_gets_its_sends_from_behind_a_long_backlog_of_a_new_leader(exchange, monkeypatch, limit):
    for number in range(1, 13):
        await exchange.buy(number)
    assert (len(await sends(exchange, OTHER)), await sends(exchange, FIRST)) == (10, [11, 12])
    monkeypatch.setattr(log_follower, limit, 1)
    exchange.new_leader()
    assert await sends(exchange, FIRST) == [11, 12]


async def test_a_retry_waits_for_an_intent_that_is_on_its_way_into_the_log(exchange):
    await exchange.buy(1)
    exchange.node.immediate = False
    first = asyncio.create_task(sends(exchange, FIRST))
    await exchange.node.until_waiting()
    first.cancel()
    retry = asyncio.create_task(sends(exchange, FIRST))
    for _ in range(50):
        await asyncio.sleep(0)
    exchange.node.apply_next()
    assert await retry == [1]


async def test_a_malformed_id_is_refused(exchange):
    with pytest.raises(AbortedError, match="claim_id: must be empty or have 16 bytes"):
        await sends(exchange, b"short")


async def test_a_claim_without_an_id_is_never_repeated(exchange):
    await exchange.buy(1)
    assert [await sends(exchange, b"") for _ in range(2)] == [[1], []]


@pytest.mark.parametrize("event", ["accepted", "lease ended", "frozen"])
async def test_a_late_copy_neither_sends_nor_refunds(exchange, event):
    await exchange.buy(1)
    assert await sends(exchange, FIRST) == [1]
    if event == "accepted":
        await exchange.report(1, pb.OUTCOME_ACCEPTED)
    elif event == "frozen":
        freeze(exchange)
    else:
        await exchange.wait(61)
    assert await sends(exchange, FIRST) == []
    await exchange.wait(1)
    assert exchange.money() == (PRICE_MINOR, 0)


async def test_a_slow_first_attempt_cannot_refund_what_its_retry_has_returned(exchange, monkeypatch):
    await exchange.buy(1)
    intend = exchange.claiming._intend_or_set_aside

    async def overtaken(*arguments):
        intended = await intend(*arguments)
        assert await exchange.claiming._claim_again([pb.Capacity(partner="alpha")], FIRST.hex())
        freeze(exchange)
        return intended

    monkeypatch.setattr(exchange.claiming, "_intend_or_set_aside", overtaken)
    assert await sends(exchange, FIRST) == []
    await exchange.wait(1)
    assert exchange.money() == (PRICE_MINOR, 0)


async def test_a_retry_is_not_answered_from_the_schedule_of_another_term(exchange, monkeypatch):
    catch_up = exchange.engine.catch_up

    async def reelected():
        await catch_up()
        exchange.node.term += 2

    monkeypatch.setattr(exchange.engine, "catch_up", reelected)
    with pytest.raises(AbortedError, match="not the leader"):
        await sends(exchange, FIRST)
