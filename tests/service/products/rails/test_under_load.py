"""Many airtime purchases at once: the fast path, a partner's backlog, and the feed's events."""

from contextlib import closing
from unittest.mock import patch

import numpy as np
import pytest
from kibubu.payments.v1 import payments_pb2 as p
from kibubu.rails.v1 import rails_pb2 as pb

from node.ledger import ruleset
from node.outputs.feed import vectorised_events
from node.outputs.feed.events import FeedReader
from node.outputs.feed.single_events import SingleEvents
from node.products.rails import terms
from node.products.rails.jobs.monitoring import RailsMetrics
from node.products.rails.records import outgoing
from node.products.rails.rules import booking
from node.service.payments import pipeline
from node.service.payments.calls import unpacked
from tests.service.leader import SENT, Check
from tests.service.one_node import PIN, OneNode, raw
from tests.service.products.rails.exchange import ALPHA, BETA, PLAN, PRICE_MINOR, Exchange
from tests.service.street import AbortedError

RESERVED = "provider_has_not_answered"
LIMITED = PLAN.replace("balance_low_minor = 700", "backlog_max = 2\namount_max_minor = 9000").encode()


def limited(node):
    exchange = Exchange(node, fraud=Check())
    node.command(put_document=terms.RAILS.put(terms.check_document("", LIMITED), LIMITED).put_document)
    return exchange


async def buy_together(exchange, first, purchases):
    """Each of up to three purchases has another payer."""
    requests = [
        p.MakePaymentRequest(pin=PIN, payment=SENT | {
            "payment_id": raw(first + at), "kind": p.PAYMENT_KIND_BUY_AIRTIME, "payer_msisdn": f"25471200000{at + 1}",
            "payee": payee, "amount_minor": amount_minor,
        })
        for at, (payee, amount_minor) in enumerate(purchases)
    ]  # fmt: skip
    replies = await exchange.leader.pipeline.answer_all([(one, one.payment) for one in requests])
    await exchange.engine.poll()
    return [*map(unpacked, replies)]


async def test_both_paths_write_the_same_log_and_return_the_same_outcomes(tmp_path):
    results, staged = [], []
    for fast_path_from in (1, 1_000):
        with (
            closing((node := OneNode(tmp_path / str(fast_path_from))).store),
            patch.object(pipeline, "order_or_result", wraps=pipeline.order_or_result) as intake,
        ):
            exchange = limited(node)
            exchange.leader.pipeline.fast_path_from = fast_path_from
            outcomes = await buy_together(exchange, 1, [(ALPHA, 9_001), ("0110000007", 5_000), (BETA, 9_001)])
            outcomes += await buy_together(exchange, 4, [(ALPHA, 9_000), (ALPHA, 5_000), ("x", 5_000)])
            outcomes += await buy_together(exchange, 7, [(ALPHA, 5_000), (BETA, 5_000)])
            results.append((outcomes, node.store.chain_hash))
            staged.append(intake.call_count)
    assert (results[0], staged) == (results[1], [4, 8])
    assert [one.status_name for one in outcomes] == [
        "amount_outside_tariff", "payee_not_found", RESERVED, RESERVED, RESERVED, "payee_not_found", "provider_refused",
        RESERVED,
    ]  # fmt: skip


async def test_full_partner_refuses_before_money_is_reserved_until_a_payment_ends(node):
    exchange = limited(node)
    for number in (1, 2):
        await exchange.buy(number)
    exchange.new_leader()
    await exchange.claim()
    assert ((await exchange.buy(3)).status_name, exchange.money()) == ("provider_refused", (2 * PRICE_MINOR, 0))
    assert (await exchange.buy(2)).status_name == RESERVED  # a retry
    (full,) = (one for one in RailsMetrics(exchange.parts).collect() if one.name == "kibubu_partner_backlog_full")
    assert {one.labels["partner"]: one.value for one in full.samples} == {"alpha": 1, "beta": 0}
    await exchange.report(1, pb.OUTCOME_SETTLED)
    assert [(await exchange.buy(number)).status_name for number in (3, 4)] == ["provider_refused", RESERVED]


@pytest.mark.parametrize(
    ("rules", "value"), [(ruleset.SAFEGUARDS, b"2"), (ruleset.NEWEST, b"0"), (ruleset.NEWEST, b"1000001")]
)
async def test_backlog_limit_that_a_node_cannot_use_is_refused(node, rules, value):
    exchange, body = Exchange(node), LIMITED.replace(b"max = 2", b"max = " + value)
    node.put_rules(rules)
    with pytest.raises(AbortedError, match="backlog_max"):
        await exchange.call("PutDocument", "operator/amina", request_id=raw(10**9), kind="rails", body=body)


@pytest.mark.parametrize("is_on_disk", [False, True])
async def test_endings_of_several_entries_are_those_built_record_by_record(node, is_on_disk):
    exchange = Exchange(node)
    for first in (1, 4):
        await buy_together(exchange, first, [(ALPHA, 5_000), (ALPHA, 6_000), (ALPHA, 7_000)])
    await exchange.claim()
    outcomes = pb.OUTCOME_SETTLED, pb.OUTCOME_FAILED
    reports = [
        pb.Report(payment_id=raw(one), partner="alpha", outcome=outcomes[one % 2], discount_minor=9)
        for one in (5, 2, 6, 1, 4)
    ]
    await exchange.reporting.report(reports)
    if is_on_disk:
        node.store.checkpoint(wait=True)
    reader, last = FeedReader(node.store, exchange.leader.view), node.store.applied_position
    with patch.object(SingleEvents, "_payment", side_effect=AssertionError):
        together = reader.read(1, 0, last, payments=True, transfers=True).events
    with patch.object(vectorised_events, "are_ordinary_transfers", lambda outcomes: np.zeros(len(outcomes), bool)):
        assert together == reader.read(1, 0, last, payments=True, transfers=True).events
    assert sum(one.HasField("payment") for one in together) == 11


async def test_new_leader_queries_an_accepted_payment_at_once_but_not_one_that_is_being_sent(node):
    exchange = Exchange(node)
    await buy_together(exchange, 1, [(ALPHA, 5_000)] * 2)
    await exchange.claim()
    await exchange.report(1, pb.OUTCOME_ACCEPTED)
    exchange.new_leader()
    assert await exchange.claim() == [(1, pb.ACTION_QUERY)]


@pytest.mark.parametrize("is_on_disk", [False, True])
async def test_states_read_together_are_those_read_singly_or_are_left_out(node, is_on_disk):
    exchange = Exchange(node)
    await buy_together(exchange, 1, [(ALPHA, 5_000)] * 2)
    await exchange.claim()
    await exchange.report(1, pb.OUTCOME_SETTLED)
    await buy_together(exchange, 3, [(ALPHA, 5_000)] * 2)
    *others, new = [outgoing.find_outgoing(exchange.leader.view, one) for one in (1, 2, 3, 4)]
    void = booking.pack_end(node.store, others[2], outgoing.Progress(state=outgoing.OutgoingState.FAILED))
    await exchange.leader.admission.submit(transfers=void)  # It ends without a record.
    if is_on_disk:
        node.store.checkpoint(wait=True)
    assert outgoing.new_standings(node.store, [*others, new]) == [None] * 3 + [outgoing.standing_of(node.store, new)]
