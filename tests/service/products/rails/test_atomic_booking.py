"""A payment's final state and its transfers are one atomic group."""

import asyncio
import gc

import pytest
from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace

from node.ledger import ruleset
from node.ledger.columns import AccountFlag
from node.ledger.entry import encode_entry
from node.outputs.feed.events import FeedReader
from node.payments.plan import derived_id
from node.products.rails.records import outgoing
from node.products.rails.rules import booking
from node.service.approvals.proposals import ids_used_up
from tests.service.one_node import raw
from tests.service.products.rails.exchange import FUNDS_MINOR, PRICE_MINOR, Exchange
from tests.service.products.rails.test_review import OVERDUE_S
from tests.service.products.rails.test_review import propose as resolve
from tests.service.street import AbortedError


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


async def claim_while_frozen(exchange):
    exchange.node.set_flags(exchange.accounts["wanjiku"], AccountFlag.FROZEN)
    await exchange.claim()


async def cancel(exchange):
    await exchange.call("CancelOutgoingPayment", "care/juma", payment_id=raw(1), reason="Typo")


async def time_out(exchange):
    await exchange.wait(86_400)


@pytest.mark.parametrize("end", [claim_while_frozen, cancel, time_out])
@pytest.mark.parametrize(("rules", "entries"), [(ruleset.NEWEST, 1), (ruleset.SAFEGUARDS, 2)])
async def test_unsent_payment_is_refunded_in_the_entry_that_ends_it_once_all_nodes_can(node, end, rules, entries):
    exchange = Exchange(node)
    node.put_rules(rules)
    await exchange.buy(1)
    before = node.proposed
    await end(exchange)
    await exchange.engine.poll()
    assert (node.proposed - before, exchange.money()) == (entries, (0, 0))
    assert (await exchange.shown(1)).state == pb.STATE_FAILED


async def test_cancellation_that_a_claim_overtakes_moves_no_money(node):
    exchange = Exchange(node)
    await exchange.buy(1)
    overtake_next_entry(exchange, outgoing.OutgoingState.SENDING, send_time_ns=exchange.leader.now_ns)
    with pytest.raises(AbortedError, match="may have received"):
        await cancel(exchange)
    assert exchange.money() == (PRICE_MINOR, 0)
    assert await exchange.report(1, pb.OUTCOME_SETTLED) == pb.STATE_SETTLED
    assert exchange.money() == (PRICE_MINOR, PRICE_MINOR)


async def freeze_during_claim(exchange):
    node, propose = exchange.node, exchange.node.propose

    def freeze_first(data, callback):
        node.propose = propose
        node.set_flags(exchange.accounts["wanjiku"], AccountFlag.FROZEN)
        propose(data, callback)

    node.propose = freeze_first
    assert await exchange.claim() == []


@pytest.mark.parametrize("end", [freeze_during_claim, cancel])
async def test_unsent_payment_is_refunded_although_another_group_uses_up_the_ids_of_its_void(node, end, monkeypatch):
    exchange, pack_end = Exchange(node), booking.pack_end
    await exchange.buy(1)

    def overtaken(*arguments):
        monkeypatch.setattr(booking, "pack_end", pack_end)
        node.write(encode_entry(exchange.leader.now_ns, transfers=ids_used_up(void := pack_end(*arguments))))
        return void

    monkeypatch.setattr(booking, "pack_end", overtaken)
    await end(exchange)
    assert booking.pack_end is pack_end
    assert (exchange.money(), (await exchange.shown(1)).state) == ((0, 0), pb.STATE_FAILED)


async def test_cancellation_that_is_refused_every_time_can_be_repeated(node, monkeypatch):
    exchange, pack_end = Exchange(node), booking.pack_end
    await exchange.buy(1)

    def overtaken(*arguments):
        node.write(encode_entry(exchange.leader.now_ns, transfers=ids_used_up(void := pack_end(*arguments))))
        return void

    with monkeypatch.context() as patch:
        patch.setattr(booking, "pack_end", overtaken)
        with pytest.raises(AbortedError, match="try again"):
            await cancel(exchange)
    assert exchange.money() == (PRICE_MINOR, 0)
    await cancel(exchange)
    assert (exchange.money(), (await exchange.shown(1)).state) == ((0, 0), pb.STATE_FAILED)


async def test_error_in_one_time_out_refund_does_not_hold_back_the_others(node, monkeypatch):
    exchange, pack_end = Exchange(node), booking.pack_end
    for number in (1, 2):
        await exchange.buy(number)

    def failing(store, payment, final):
        if payment.payment_id == 1:
            raise ValueError("planted")
        return pack_end(store, payment, final)

    monkeypatch.setattr(booking, "pack_end", failing)
    await time_out(exchange)
    assert exchange.money() == (PRICE_MINOR, 0)


async def test_refused_discount_does_not_keep_the_payer_waiting(node, exchange):
    node.set_flags(exchange.accounts["fees"], AccountFlag.FROZEN)
    assert await exchange.report(1, pb.OUTCOME_SETTLED, discount_minor=200) == pb.STATE_SETTLED
    assert exchange.money() == (PRICE_MINOR, PRICE_MINOR)


async def in_review(exchange, count):
    for number in range(2, count + 1):
        await exchange.buy(number)
    await exchange.claiming.claim([pb.Capacity(partner="alpha", sends_max=count)])
    for number in range(1, count + 1):
        await exchange.report(number, pb.OUTCOME_ACCEPTED, discount_minor=200, provider_reference="shared")
    await exchange.wait(OVERDUE_S)


async def decide(exchange, proposal_id, who="operations/baraka", *, approve=True):
    """Decides a proposal without running the engine afterwards."""
    digest = (await exchange.call("GetProposal", proposal_id=proposal_id)).proposal.digest
    return (
        await exchange.call("DecideProposal", who, proposal_id=proposal_id, digest=digest, approve=approve)
    ).proposal


@pytest.mark.parametrize(
    ("resolution", "money"),
    [(pb.RESOLUTION_REFUND, (0, 0)), (pb.RESOLUTION_DELIVERED, (PRICE_MINOR, PRICE_MINOR - 200))],
)
@pytest.mark.parametrize("count", [1, 200])
async def test_approved_resolution_is_booked_in_the_entry_of_its_approval(node, exchange, resolution, money, count):
    exchange.node.fund(exchange.accounts["wanjiku"], FUNDS_MINOR, exchange.accounts["issuance"])
    await in_review(exchange, count)
    proposal_id, before = await resolve(exchange, *range(1, count + 1), resolution=resolution), node.proposed
    assert (await decide(exchange, proposal_id)).outcome == "ok"
    assert exchange.money() == (count * money[0] - FUNDS_MINOR, count * money[1])
    await exchange.engine.poll()
    assert (node.proposed - before, await exchange.in_review()) == (1, [])
    assert bool(outgoing.find_refunded(exchange.leader.view, "alpha", "shared")) == (resolution == pb.RESOLUTION_REFUND)


async def test_resolution_is_booked_later_while_an_older_node_remains(node, exchange):
    await in_review(exchange, 1)
    node.put_rules(ruleset.SAFEGUARDS)
    await decide(exchange, await resolve(exchange, 1, resolution=pb.RESOLUTION_REFUND))
    assert exchange.money() == (PRICE_MINOR, 0)
    await exchange.engine.poll()
    assert exchange.money() == (0, 0)


async def test_resolutions_that_an_answer_overtakes_move_no_money_and_can_be_proposed_again(exchange):
    await in_review(exchange, 2)
    proposal_id = await resolve(exchange, 2, 1)
    overtake_next_entry(exchange, outgoing.OutgoingState.FAILED)
    assert (await decide(exchange, proposal_id)).outcome == "document_version_differs"
    assert exchange.money() == (2 * PRICE_MINOR, 0)
    assert (await decide(exchange, await resolve(exchange, 2))).outcome == "ok"
    assert exchange.money() == (2 * PRICE_MINOR, PRICE_MINOR - 200)


@pytest.mark.parametrize("obstacle", ["fees", "alpha", "payment ID"])
async def test_discount_cannot_block_a_resolution(node, exchange, obstacle):
    await in_review(exchange, 1)
    if obstacle in exchange.accounts:
        node.set_flags(exchange.accounts[obstacle], AccountFlag.FROZEN)
    else:
        assert (await exchange.buy(derived_id(1, "partner-discount"))).receipt
    assert (await decide(exchange, await resolve(exchange, 1))).outcome == "ok"
    assert exchange.money()[1] == PRICE_MINOR - 200 * (obstacle == "payment ID")


async def test_simultaneous_approvals_apply_a_proposal_once(exchange):
    await exchange.buy(2)
    await exchange.claim()
    for number in (1, 2):
        await exchange.report(number, pb.OUTCOME_SETTLED, pb.OUTCOME_FAILED)
    proposal_id = await resolve(exchange, 1, 2, resolution=pb.RESOLUTION_CLOSE)
    decided = await asyncio.gather(*(decide(exchange, proposal_id, f"operations/{one}") for one in ("baraka", "juma")))
    await exchange.engine.poll()
    assert ([one.outcome for one in decided], await exchange.in_review()) == (["ok", "ok"], [])


@pytest.mark.parametrize(("rules", "entries"), [(ruleset.NEWEST, 1), (ruleset.SAFEGUARDS, 3)])
async def test_reversal_is_refunded_in_the_entry_that_records_it_once_all_nodes_can(node, exchange, rules, entries):
    node.put_rules(rules)
    await exchange.report(1, pb.OUTCOME_SETTLED, discount_minor=200)
    before = node.proposed
    for _ in range(2):
        assert await exchange.report(1, pb.OUTCOME_REVERSED, detail="Wrong network") == pb.STATE_REVERSED
        assert (node.proposed - before, exchange.money(), await exchange.in_review()) == (entries, (0, 0), [])
    changes = (await exchange.call("GetOutgoingPayment", payment_id=raw(1))).changes
    assert [one.detail for one in changes[-2:]] == ["Wrong network", "The payer was refunded."]
    assert refund_events(exchange) == 1


def refund_events(exchange):
    store = exchange.node.store
    page = FeedReader(store, exchange.leader.view).read(
        1, 0, store.applied_position, payments=True, transfers=True, notices=True
    )
    return sum(one.payment.is_reversed for one in page.events)


async def test_reversal_whose_refund_is_refused_is_recorded_and_takes_the_discount_back_once(node, exchange):
    await exchange.report(1, pb.OUTCOME_SETTLED, discount_minor=200)
    alpha, issuance = exchange.accounts["alpha"], exchange.accounts["issuance"]
    node.fund(issuance, 1, alpha)
    node.set_flags(alpha, AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS)
    assert await exchange.report(1, pb.OUTCOME_REVERSED) == pb.STATE_REVERSED
    assert (exchange.money(), await exchange.in_review()) == ((PRICE_MINOR, PRICE_MINOR - 1), [1])
    assert refund_events(exchange) == 0
    exchange.new_leader()
    node.fund(alpha, 1, issuance)
    await exchange.wait(OVERDUE_S)
    assert (exchange.money(), await exchange.in_review(), refund_events(exchange)) == ((0, 0), [], 1)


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


def overtake_next_entry(exchange, state, **changes):
    node, propose, key = exchange.node, exchange.node.propose, outgoing.find_outgoing(exchange.leader.view, 1).key

    def write_first(data, callback):
        progress = replace(outgoing.PROGRESS.read_or_empty(node.store, key), state=state, **changes)
        node.propose = propose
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


async def test_overtaken_answer_does_not_hold_back_the_others_of_its_batch(exchange):
    await exchange.buy(2)
    await exchange.claim()
    overtake_next_entry(exchange, outgoing.OutgoingState.FAILED)
    usual = {"partner": "alpha", "outcome": pb.OUTCOME_SETTLED, "discount_minor": 200}
    standings = await exchange.reporting.report([pb.Report(payment_id=raw(one), **usual) for one in (1, 2)])
    assert [one.public_state for one in standings] == [pb.STATE_FAILED, pb.STATE_SETTLED]
    assert exchange.money() == (PRICE_MINOR, PRICE_MINOR - 200)


@pytest.mark.parametrize("is_incomplete", [False, True])
@pytest.mark.parametrize("outcome", pb.Outcome.values())
async def test_derived_state_is_the_stored_one(node, exchange, outcome, is_incomplete):
    sent = exchange.engine.schedule.entries[1].standing
    assert sent == outgoing.standing_of(node.store, sent.payment)
    report = pb.Report(payment_id=raw(1), partner="alpha", outcome=outcome, is_incomplete=is_incomplete, detail="x")
    assert await exchange.reporting.report([report]) == [outgoing.standing_of(node.store, sent.payment)]


@pytest.mark.parametrize(("rules", "action"), [(ruleset.NEWEST, "put_documents"), (ruleset.SAFEGUARDS, "put_document")])
async def test_claims_and_reports_share_an_entry_in_a_form_that_all_nodes_can_apply(node, exchange, rules, action):
    node.put_rules(rules)
    await exchange.buy(2)
    reports = [pb.Report(payment_id=raw(1), partner="alpha", outcome=pb.OUTCOME_ACCEPTED)]
    await exchange.call("ClaimPayments", capacities=[{"partner": "alpha", "sends_max": 1}], reports=reports)
    written = node.store.from_entry(node.store.applied_position, lambda opened: opened.entry.commands)
    assert [one.WhichOneof("action") for one in raft_pb2.Commands.FromString(written).commands] == [action] * 2


@pytest.mark.parametrize("denials", [[False], [True], [True, False], [False, True]])
async def test_callback_during_a_query_that_finds_a_delivery_causes_another_only_if_it_denies(exchange, denials):
    await exchange.report(1, pb.OUTCOME_ACCEPTED, provider_reference="AT-1")
    await exchange.wait(2)
    assert await exchange.claim() == [(1, pb.ACTION_QUERY)]
    queries = [{"partner": "alpha", "provider_reference": "AT-1", "denies_delivery": one} for one in denials]
    await exchange.call("RequestQueries", queries=queries)
    await exchange.report(1, pb.OUTCOME_SETTLED)
    assert len(await exchange.claim()) == any(denials)


async def test_refused_batch_of_claims_keeps_its_payments_from_other_claims(node, exchange, monkeypatch):
    for number in (2, 3):
        await exchange.buy(number)
    admission, schedule, queued = exchange.leader.admission, exchange.engine.schedule, []
    submit = admission.submit

    async def refusing_batches(**submission):
        if (put := submission["commands"][0].put_documents).kind:
            put.replaces_versions[0] += 1
        queued.append(schedule.take_sends("alpha", 2))
        return await submit(**submission)

    monkeypatch.setattr(admission, "submit", refusing_batches)
    assert await exchange.claim() == [(2, pb.ACTION_SEND), (3, pb.ACTION_SEND)]
    assert queued == [[], []]
