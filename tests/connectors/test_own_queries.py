"""A connector queries the status of its own sends when a callback confirms them, without a claim."""

import asyncio
from unittest.mock import AsyncMock, patch

import pytest
from kibubu.rails.v1 import rails_pb2 as pb

from connectors.connector import OWN_QUERY_WAIT_S
from connectors.partner import CALLBACK_RECENT_S
from connectors.simulator.airtime import AFRICAS_TALKING, RELOADLY
from connectors.simulator.bills import VTPASS
from connectors.simulator.network import Reply, Scenario
from node.ledger import ruleset
from tests.connectors.rig import PARTNER_OF
from tests.service.products.rails.exchange import raw

WITH_CALLBACKS = pytest.mark.parametrize("provider", [AFRICAS_TALKING, RELOADLY, VTPASS])


async def accepted(rig, provider=AFRICAS_TALKING, count=1):
    for number in range(1, count + 1):
        await rig.buy(provider, number)
        await rig.work()


async def without_claims(rig):
    await asyncio.gather(*rig.connector.calls)
    await rig.connector.report()


def call_back(rig, number=1, **fields):
    assert rig.connector.note_callback(pb.QueryRequest(partner="alpha", payment_id=raw(number), **fields))


@WITH_CALLBACKS
async def test_confirmed_send_is_settled_without_a_claim(rig, provider):
    await accepted(rig, provider)
    partner = rig.connector.partners[PARTNER_OF[provider]]
    assert (await rig.state(1), partner.capacity(10).has_callbacks) == (pb.STATE_ACCEPTED, False)
    await rig.network.advance()
    await without_claims(rig)
    assert (await rig.state(1), partner.capacity(10).has_callbacks) == (pb.STATE_SETTLED, True)
    assert (partner.in_flight.total(), rig.connector._callbacks_expected) == (0, 0)
    await rig.exchange.wait(CALLBACK_RECENT_S)
    assert not partner.capacity(10).has_callbacks


async def test_acceptance_and_delivery_in_one_call_are_one_write_with_the_discount(rig):
    rig.network.discount_percent = 4
    await rig.buy(AFRICAS_TALKING, 1)
    await rig.connector.claim()
    await asyncio.gather(*rig.connector.calls)
    await rig.network.advance()
    before = rig.exchange.node.proposed
    with patch.object(rig.exchange.engine, "write", side_effect=AssertionError("written singly")):
        await without_claims(rig)
    shown = await rig.exchange.shown(1)
    assert (shown.state, shown.discount_minor, rig.exchange.node.proposed) == (pb.STATE_SETTLED, 200, before + 1)


async def test_forged_callbacks_cause_one_query_without_a_claim_and_settle_nothing(rig):
    await accepted(rig)
    adapter = rig.connector.partners["alpha"].adapter
    with patch.object(adapter, "query", AsyncMock(wraps=adapter.query)) as query:
        for _ in range(3):
            call_back(rig)
            await without_claims(rig)
    assert (query.call_count, await rig.state(1)) == (1, pb.STATE_ACCEPTED)


async def test_callback_goes_to_the_leader_if_the_query_finds_no_delivery(rig):
    await accepted(rig)
    with patch.object(rig.connector.partners["alpha"].adapter, "query", AsyncMock(side_effect=TimeoutError)):
        await rig.network.advance()
        await without_claims(rig)
    assert (await rig.state(1), rig.connector._callbacks_expected) == (pb.STATE_ACCEPTED, 1)
    await rig.work()
    assert await rig.state(1) == pb.STATE_SETTLED


async def test_callback_that_denies_a_delivery_goes_to_the_leader(rig):
    await accepted(rig)
    call_back(rig, denies_delivery=True)
    assert not rig.connector.calls
    await rig.connector.request_queries()
    assert await rig.exchange.claim() == [(1, pb.ACTION_QUERY)]


@pytest.mark.parametrize("is_claimed", [False, True])
async def test_reversal_that_overtakes_the_report_of_a_delivery_is_refunded(rig, is_claimed):
    rig.network.script = lambda _: (Scenario.REVERSE, Reply.NORMAL)
    await accepted(rig, RELOADLY)
    for _ in range(2):  # the delivery and the reversal
        await rig.network.advance()
        await asyncio.gather(*rig.connector.calls)
    await rig.connector.request_queries()
    if is_claimed:  # by a connector that dies
        assert await rig.exchange.claim("beta") == [(1, pb.ACTION_QUERY)]
    await rig.connector.report()
    assert await rig.state(1) == pb.STATE_SETTLED
    await rig.run_to_the_end()
    assert (await rig.state(1), rig.money()) == (pb.STATE_REVERSED, (0, 0))


async def test_callbacks_go_to_the_leader_while_an_older_node_can_lead(rig):
    rig.exchange.node.put_rules(ruleset.SAFEGUARDS)
    await accepted(rig)
    call_back(rig)
    assert not rig.connector.calls


async def test_callback_goes_to_the_leader_if_its_query_waits_too_long(rig):
    await accepted(rig)
    partner = rig.connector.partners["alpha"]
    partner._querying = asyncio.Semaphore(0)
    call_back(rig)
    await asyncio.sleep(0)
    rig.exchange.leader.now_ns += int(OWN_QUERY_WAIT_S + 1) * 10**9
    partner._querying.release()
    with patch.object(partner.adapter, "query", AsyncMock()) as query:
        await without_claims(rig)
    await rig.connector.request_queries()
    assert (query.call_count, await rig.exchange.claim()) == (0, [(1, pb.ACTION_QUERY)])


async def test_callbacks_leave_half_of_the_room_for_queries_to_the_leader(rig):
    rig.concurrency = 16
    await rig.restart()
    await accepted(rig, count=3)
    for number in (1, 2, 3):
        call_back(rig, number)
    assert (len(rig.connector.calls), rig.connector.partners["alpha"].capacity(100).queries_max) == (2, 2)


async def test_only_the_latest_sends_are_remembered(rig):
    with patch("connectors.partner.ACCEPTED_KEYS_MAX", 4):
        await accepted(rig, count=3)
    call_back(rig, 1)
    assert not rig.connector.calls
    call_back(rig, 2)
    assert len(rig.connector.calls) == 1


async def test_payment_is_settled_once_if_the_connector_dies_before_it_reports_its_query(rig):
    await accepted(rig)
    await rig.network.advance()
    await asyncio.gather(*rig.connector.calls)
    await rig.restart()
    await rig.run_to_the_end()
    assert (await rig.state(1), len(rig.network.orders)) == (pb.STATE_SETTLED, 1)
