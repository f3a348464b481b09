"""An unusual payment waits before it goes to its partner, and can be cancelled until a connector takes it."""

import asyncio

import pytest
from kibubu.holdings.v1.holdings_pb2 import ProposeWaitReleaseRequest
from kibubu.payments.v1.payments_pb2 import StopPaymentRequest
from kibubu.rails.v1 import rails_pb2 as pb

from node.consensus.contract import LogEntry
from node.ledger.generation import Generation, entry_of
from node.products.holdings.servicer import HoldingsServicer
from node.products.rails.jobs.monitoring import RailsMetrics
from node.products.rails.public import cancel_in, waiting_payments
from node.service.payments.stops import PaymentStops, number_of
from node.service.records.transaction import Transaction
from tests.service.one_node import START_NS, raw
from tests.service.products.rails.exchange import FUNDS_MINOR
from tests.service.products.rails.hub import BANK, Hub
from tests.service.street import Context
from tests.service.waiting import WAIT_S, make_payments_wait

SENT = [(1, pb.ACTION_SEND)]


@pytest.fixture
async def hub(node):
    hub = Hub(node)
    make_payments_wait(node)
    paid = await hub.leader.pay(1, **BANK)
    assert paid.excise_minor
    assert paid.wait_until_ns == (await hub.shown(1)).not_before_time_ns == paid.timestamp_ns + WAIT_S * 10**9
    await hub.wait(1)
    return hub


async def stop(hub, msisdn="254712000001", **named):
    request = StopPaymentRequest(payer_msisdn=msisdn, currency="KES", **named or {"payment_id": raw(1)})
    return await PaymentStops(hub.leader.view).stop(request, hub.leader.admission)


def backlog(hub):
    (oldest,) = (one for one in RailsMetrics(hub.parts).collect() if one.name == "kibubu_outgoing_oldest_seconds")
    return hub.engine.schedule.backlogs.total(), round(max(one.value for one in oldest.samples))


async def test_no_leader_sends_early_and_delays_count_from_the_end_of_the_wait(hub):
    assert await hub.claim("hub") == []
    await hub.wait(WAIT_S - 3)
    for _ in range(2):
        assert (await hub.claim("hub"), await hub.in_review(), backlog(hub)) == ([], [], (0, 0))
        hub.new_leader()
        await hub.wait(0)
    await hub.wait(12)
    assert backlog(hub) == (1, 10)
    (claim,) = await hub.claims()
    assert (claim.action, claim.create_time_ns) == (pb.ACTION_SEND, (await hub.shown(1)).not_before_time_ns)


async def test_only_the_payer_cancels_and_gets_the_fee_and_tax_back(hub):
    assert (await stop(hub, "254712000002")).status_name == "payer_is_no_party_of_the_original"
    for is_retry in (False, True):
        stopped = await stop(hub, number=number_of(1))
        assert (stopped.status, stopped.duplicate, stopped.payer_available_minor) == (0, is_retry, FUNDS_MINOR)
    await hub.wait(WAIT_S)
    assert (await hub.claim("hub"), backlog(hub)) == ([], (0, 0))


async def report(hub):
    view = hub.leader.view
    transaction = Transaction(view.store, view.time_ns(), "reports")
    cancelled = [cancel_in(view, transaction, one) for one in waiting_payments(view, hub.accounts["wanjiku"])]
    return await transaction.commit(hub.leader.admission) and cancelled == [True]


@pytest.mark.parametrize("by_report", [False, True])
@pytest.mark.parametrize("turns", [0, 2, 4, 40])
async def test_a_cancellation_and_a_claim_never_both_succeed(hub, turns, by_report):
    async def cancel():
        for _ in range(turns):
            await asyncio.sleep(0)
        return await report(hub) if by_report else not (await stop(hub)).status

    await hub.wait(WAIT_S)
    is_cancelled, claims = await asyncio.gather(cancel(), hub.claim("hub"))
    assert (claims, hub.available("wanjiku") == FUNDS_MINOR) == ([] if is_cancelled else SENT, is_cancelled)


async def test_a_reported_payment_leaves_the_queue_at_once(hub):
    assert await report(hub)
    assert (await hub.call("ListOutgoingPayments")).total == 0


async def test_payment_of_a_wallet_that_was_blocked_meanwhile_is_refunded(hub):
    hub.node.command(block_account={"account_number": hub.accounts["wanjiku"]})
    await hub.wait(WAIT_S)
    assert await hub.claim("hub") == []
    await hub.wait(1)
    assert hub.available("wanjiku") == FUNDS_MINOR


async def test_reversal_is_found_by_the_partners_reference_two_days_after_the_wait(hub):
    await hub.wait(WAIT_S)
    assert await hub.claim("hub") == SENT
    await hub.report(1, pb.OUTCOME_SETTLED, partner="hub", provider_reference="B-1")
    await hub.wait(2 * 86_400)
    query = {"partner": "hub", "provider_reference": "B-1", "denies_delivery": True}
    await hub.call("RequestQueries", "connector/a", queries=[query])
    await hub.wait(1)
    assert await hub.claim("hub") == [(1, pb.ACTION_QUERY)]


async def test_approval_sends_it_early(hub):
    request = ProposeWaitReleaseRequest(request_id=raw(9), payment_id=raw(1), reason="Hospital bill")
    proposed = await HoldingsServicer(hub.parts).ProposeWaitRelease(request, Context("care/neema"))
    await hub.wait(7_200)
    assert await hub.claim("hub") == []
    await hub.approve(proposed.proposal_id)
    await hub.wait(6)
    assert await hub.claim("hub") == SENT


async def test_restored_payment_is_never_sent_because_its_cancellation_may_be_lost(hub):
    generation = Generation(START_NS // 10**9, "0123456789abcdef", hub.node.store.applied_position)
    hub.node.store.apply([LogEntry(generation.position, 1, entry_of(generation))])
    hub.new_leader()
    assert (await hub.claim("hub"), (await stop(hub)).status_name) == ([(1, pb.ACTION_QUERY)], "cannot_be_stopped")
    hub.node.command(put_document={"kind": "job", "key": "partner-payments", "body": b"paused = false", "author": "a"})
    await hub.wait(WAIT_S + 3_600)
    assert (await hub.claim("hub"), await hub.in_review()) == ([(1, pb.ACTION_QUERY)], [1])
