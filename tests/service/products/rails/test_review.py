"""Late news from a partner, and what staff can do with an outgoing payment."""

import asyncio
from unittest.mock import Mock

import pytest
from kibubu.feed.v1 import feed_pb2
from kibubu.rails.v1 import rails_pb2 as pb

from node.ledger import ruleset
from node.outputs.feed.events import FeedReader
from node.outputs.feed.servicer import FeedServicer
from node.products.rails.records import outgoing
from tests.service.one_node import raw
from tests.service.products.rails.exchange import PRICE_MINOR, Exchange
from tests.service.products.rails.hub import BILL, Hub
from tests.service.street import AbortedError, Context

OVERDUE_S, TOKEN = 901, "1234 5678 9012 3456 7890"


async def sent(node, count=1):
    exchange = Exchange(node)
    for number in range(1, count + 1):
        await exchange.buy(number)
    await exchange.claim()
    return exchange


async def propose(exchange, *numbers, resolution=pb.RESOLUTION_DELIVERED, **fields):
    first, *more = map(raw, numbers)
    fields |= {"payment_id": first, "more_payment_ids": more, "resolution": resolution, "reason": "Statement"}
    return (await exchange.call("ProposeResolution", **fields)).proposal_id


@pytest.mark.parametrize("steps", ["ACCEPTED refund", "refund ACCEPTED", "FAILED"])
@pytest.mark.parametrize("news", [(pb.OUTCOME_SETTLED, False), (pb.OUTCOME_ACCEPTED, True)])
async def test_delivery_after_a_refund_reopens_the_payment_on_a_new_leader(node, steps, news):
    exchange = await sent(node)
    await exchange.wait(OVERDUE_S)
    for step in steps.split():
        if step == "refund":
            await exchange.approve(await exchange.propose(1, pb.RESOLUTION_REFUND))
        else:
            await exchange.report(1, f"OUTCOME_{step}", provider_reference="AT-1")
    exchange.new_leader()
    await exchange.wait(30 * 86_400)
    queries = [{"partner": name, "provider_reference": "AT-1"} for name in ("alpha", "beta")]
    assert (await exchange.call("RequestQueries", queries=queries)).found == 1
    exchange.new_leader()
    for outcome, is_incomplete in ((pb.OUTCOME_ACCEPTED, False), news):  # The status can lag behind the callback.
        assert (await exchange.in_review(), await exchange.claim()) == ([], [(1, pb.ACTION_QUERY)])
        await exchange.report(1, outcome, is_incomplete=is_incomplete)
        await exchange.wait(10)
    assert (exchange.money(), await exchange.in_review()) == ((0, 0), [1])


@pytest.mark.parametrize("is_denied", [False, True])
async def test_only_a_contradicting_callback_is_stored_and_outlasts_an_outage(node, is_denied):
    exchange = await sent(node)
    await exchange.report(1, pb.OUTCOME_SETTLED)
    before, query = node.proposed, {"partner": "alpha", "payment_id": raw(1), "denies_delivery": is_denied}
    for _ in range(2):
        await exchange.call("RequestQueries", queries=[query, query])
    assert node.proposed - before == is_denied
    for hours in (*[1] * 12, 96):
        last = await exchange.claim()
        await exchange.wait(hours * 3_600)
        await exchange.report(1, pb.OUTCOME_UNKNOWN)
        await exchange.wait(600)
    assert (bool(last), await exchange.claim()) == (is_denied, [])
    exchange.new_leader()
    assert await exchange.claim() == []


@pytest.mark.parametrize("is_unclaimed", [False, True])
async def test_a_late_or_repeated_report_of_a_delivery_does_not_hide_its_reversal(node, is_unclaimed):
    exchange = await sent(node)
    await exchange.report(1, pb.OUTCOME_SETTLED, is_unclaimed=is_unclaimed)
    await exchange.call("RequestQueries", queries=[{"partner": "alpha", "payment_id": raw(1), "denies_delivery": True}])
    await exchange.report(1, pb.OUTCOME_SETTLED)
    assert await exchange.claim() == [(1, pb.ACTION_QUERY)]
    await exchange.report(1, pb.OUTCOME_SETTLED)
    await exchange.wait(3_600)
    assert await exchange.claim() == []


async def test_a_late_report_does_not_delay_the_reversal_of_a_payment_that_is_rarely_queried(node):
    exchange = await sent(node)
    for _ in range(12):
        await exchange.report(1, pb.OUTCOME_ACCEPTED)
    await exchange.call("RequestQueries", queries=[{"partner": "alpha", "payment_id": raw(1), "denies_delivery": True}])
    await exchange.report(1, pb.OUTCOME_SETTLED)
    assert await exchange.claim() == [(1, pb.ACTION_QUERY)]


async def test_denied_delivery_is_found_a_page_at_a_time_without_an_index_record(node, monkeypatch):
    monkeypatch.setattr(outgoing, "SEARCH_PAGE_MAX", 2)
    monkeypatch.setattr(outgoing, "WANTED_MAX", 1)
    exchange = await sent(node, 3)
    for number in (1, 2, 3):
        await exchange.report(number, pb.OUTCOME_SETTLED, provider_reference=f"AT-{number}")
    assert not outgoing.REFUNDED.page(node.store)
    exchange.new_leader()
    queries = [{"partner": "alpha", "provider_reference": f"AT-{n}", "denies_delivery": n > 1} for n in (1, 3, 2)]
    await exchange.call("RequestQueries", queries=queries)
    for due in ([], [(3, pb.ACTION_QUERY)]):
        await exchange.wait(86_400)
        assert await exchange.claim() == due


@pytest.mark.parametrize("claim_is_first", [False, True])
async def test_one_person_cancels_a_payment_unless_a_claim_comes_first_in_the_log(node, claim_is_first):
    exchange = Exchange(node)
    await exchange.buy(1)
    assert (await exchange.shown(1)).may_be_cancelled
    node.immediate, tasks = False, {}
    calls = [exchange.call("CancelOutgoingPayment", "care/juma", payment_id=raw(1), reason="Typo"), exchange.claim()]
    for call in reversed(calls) if claim_is_first else calls:
        tasks[call] = asyncio.create_task(call)
        await node.until_waiting(len(tasks))
    node.apply_next()
    node.apply_next()
    node.immediate = True
    cancelled, claimed = await asyncio.gather(*map(tasks.get, calls), return_exceptions=True)
    if claim_is_first:
        assert "may have received it" in str(cancelled)
        assert (claimed, exchange.money()) == ([(1, pb.ACTION_SEND)], (PRICE_MINOR, 0))
    else:
        assert (claimed, exchange.money()) == ([], (0, 0))
        assert await exchange.call("CancelOutgoingPayment", payment_id=raw(1), reason="Again") == cancelled


async def test_bulk_resolution_skips_a_payment_that_the_partner_has_answered(node):
    exchange = await sent(node, 4)
    await exchange.wait(OVERDUE_S)
    await exchange.report(4, pb.OUTCOME_FAILED)
    with pytest.raises(AbortedError, match=f"{(await exchange.shown(4)).receipt} is not waiting"):
        await propose(exchange, 1, 4)
    with pytest.raises(AbortedError, match="at most 200"):
        await propose(exchange, *range(1, 202))
    proposal_id = await propose(exchange, 1, 2, 3, 3, resolution=pb.RESOLUTION_REFUND)
    await exchange.report(2, pb.OUTCOME_SETTLED)
    shown = (await exchange.call("GetProposal", proposal_id=proposal_id)).proposal
    assert shown.what == "Refund 3 outgoing payments, KES 150.00 in total"
    assert shown.now.endswith(f": {(await exchange.shown(2)).receipt}.")
    assert (await exchange.approve(proposal_id)).outcome == "ok"
    assert (exchange.money(), await exchange.in_review()) == ((PRICE_MINOR, PRICE_MINOR), [])


async def test_entered_token_reaches_the_payer_and_can_be_corrected_until_a_reversal(node):
    hub = Hub(node)
    await hub.buy(1, **BILL)
    await hub.claims()
    assert await hub.report(1, pb.OUTCOME_ACCEPTED, partner="hub", is_incomplete=True) == pb.STATE_NEEDS_REVIEW
    for token, shown in (("1111", "***1"), (TOKEN, "*" * 20 + "7890")):
        assert f"Token: {shown}" in (await hub.approve(await propose(hub, 1, tokens=[token]))).asked
    assert [one.token.tokens for one in hub.events() if one.HasField("token")] == [["1111"], [TOKEN]]
    assert hub.available("hub") == PRICE_MINOR
    proposal_id = await propose(hub, 1, tokens=["2222"])
    await hub.report(1, pb.OUTCOME_REVERSED, partner="hub")
    with pytest.raises(AbortedError, match="gets no token"):
        await hub.approve(proposal_id)


async def test_auditors_feed_has_no_voucher(node):
    exchange = await sent(node)
    await exchange.report(1, pb.OUTCOME_SETTLED, tokens=[TOKEN])
    parts = exchange.parts
    feed = FeedServicer(node.store, FeedReader(node.store, parts.view), Mock(), node, parts.guard)
    for who, tokens in (("auditor/a", []), ("outbox/a", [TOKEN])):
        pages = feed.Follow(feed_pb2.FollowRequest(notices=True, only_stored=True), Context(who))
        assert [one.token.tokens async for page in pages for one in page.events if one.HasField("token")] == [tokens]
    feed.close()


async def test_bad_tokens_are_refused(node):
    exchange = await sent(node, 2)
    await exchange.wait(OVERDUE_S)
    await exchange.report(2, pb.OUTCOME_FAILED)
    bad = [((1,), {"tokens": one}) for one in ([" "], ["1" * 41], ["1\n2"], ["1"] * 5)]
    for numbers, fields in (*bad, ((2,), {}), ((1, 2), {}), ((1,), {"resolution": pb.RESOLUTION_REFUND})):
        with pytest.raises(AbortedError, match="tokens: "):
            await propose(exchange, *numbers, **{"tokens": [TOKEN]} | fields)
    node.put_rules(ruleset.SAFEGUARDS)
    with pytest.raises(AbortedError, match="older release"):
        await propose(exchange, 1, tokens=[TOKEN])


async def test_reported_balance_outlives_the_leader_and_can_be_low_alone(node):
    exchange = Exchange(node)
    node.fund(exchange.accounts["issuance"], 90_000, exchange.accounts["alpha"])
    before, balances = node.proposed, [{"partner": "alpha", "currency": c, "amount_minor": 699} for c in ("KES", "USD")]
    for _ in range(2):
        await exchange.call("ReportOutcomes", "connector/a", balances=balances)
    exchange.new_leader()
    alpha, beta = (await exchange.call("ListPartners", currency="KES")).partners
    assert (alpha.reported_minor, alpha.report_time_ns, alpha.is_low) == (699, exchange.leader.now_ns, True)
    assert (beta.report_time_ns, node.proposed - before) == (0, 1)
