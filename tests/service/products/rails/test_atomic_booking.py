"""A partner's final answer and its transfers are one atomic group."""

import asyncio
import gc

import pytest
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace

from node.ledger import ruleset
from node.ledger.columns import AccountFlag
from node.products.rails.records import outgoing
from tests.service.products.rails.exchange import PRICE_MINOR, Exchange


@pytest.fixture
async def exchange(node):
    exchange = Exchange(node)
    await exchange.buy(1)
    await exchange.claim()
    return exchange


@pytest.mark.parametrize(("rules", "entries"), [(ruleset.NEWEST, 1), (ruleset.SAFEGUARDS, 2)])
async def test_final_answer_is_booked_in_its_own_entry_once_all_nodes_can(node, exchange, rules, entries):
    node.put_rules(rules)
    before = node.proposed
    assert await exchange.report(1, pb.OUTCOME_SETTLED, discount_minor=200) == pb.STATE_SETTLED
    assert (node.proposed - before, exchange.money()) == (entries, (PRICE_MINOR, PRICE_MINOR - 200))


async def test_refused_discount_does_not_keep_the_payer_waiting(node, exchange):
    node.set_flags(exchange.accounts["fees"], AccountFlag.FROZEN)
    assert await exchange.report(1, pb.OUTCOME_SETTLED, discount_minor=200) == pb.STATE_SETTLED
    assert exchange.money() == (PRICE_MINOR, PRICE_MINOR)


async def test_write_that_fails_after_its_caller_gave_up_logs_nothing(exchange, monkeypatch, caplog):
    async def submit(**_):
        reporting.cancel()
        await asyncio.wait([reporting])
        has_failed.set()
        raise exchange.leader.admission.not_leader()

    monkeypatch.setattr(exchange.leader.admission, "submit", submit)
    has_failed, reporting = asyncio.Event(), asyncio.create_task(exchange.report(1, pb.OUTCOME_SETTLED))
    await has_failed.wait()
    await asyncio.gather(reporting, asyncio.sleep(0), return_exceptions=True)
    gc.collect()
    assert not caplog.records


def overtake_next_entry(exchange, state):
    node, propose, key = exchange.node, exchange.node.propose, outgoing.find_outgoing(exchange.leader.view, 1).key

    def write_first(data, callback):
        node.propose, progress = propose, replace(outgoing.PROGRESS.read(node.store, key), state=state)
        node.command(put_document=outgoing.PROGRESS.put(key, progress).put_document)
        propose(data, callback)

    node.propose = write_first


async def test_answer_that_a_refund_overtakes_moves_no_money(exchange):
    overtake_next_entry(exchange, outgoing.OutgoingState.FAILED)
    assert await exchange.report(1, pb.OUTCOME_SETTLED, discount_minor=200) == pb.STATE_FAILED
    assert (exchange.money(), await exchange.in_review()) == ((0, 0), [1])


async def test_discount_of_a_refused_group_is_booked_once_and_can_be_taken_back(exchange):
    overtake_next_entry(exchange, outgoing.OutgoingState.NEEDS_REVIEW)
    assert await exchange.report(1, pb.OUTCOME_SETTLED, discount_minor=200) == pb.STATE_SETTLED
    assert exchange.money() == (PRICE_MINOR, PRICE_MINOR - 200)
    assert await exchange.report(1, pb.OUTCOME_REVERSED) == pb.STATE_REVERSED
    assert exchange.money() == (0, 0)
