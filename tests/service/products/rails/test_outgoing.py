"""Airtime through the connectors: routing, claims, reports, review and reconciliation."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime
from typing import Any
from unittest.mock import patch

import pytest
from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2 as pb

from node.consensus.contract import LogEntry
from node.ledger import ruleset
from node.ledger.columns import AccountFlag
from node.ledger.entry import encode_entry
from node.ledger.generation import Generation, entry_of
from node.ledger.statuses import FraudDecision, Question
from node.outputs.feed.events import FeedReader
from node.payments.plan import Leg, derived_id, pack_chain
from node.payments.tariffs import DatedTariffs, tariff_of
from node.products.airtime.jobs import AirtimeRunner, SimulatedProvider
from node.products.rails import terms
from node.products.rails.jobs.engine import BATCH_MAX, CLAIMS_MAX
from node.products.rails.jobs.monitoring import RailsMetrics
from node.products.rails.records import outgoing
from node.products.rails.rules.schedule import EARLY_CALLBACKS_MAX
from node.products.rails.servicer import payments, staff
from node.service.fraud.rules import FraudRules
from node.service.payments.mini_statement import recent_payments
from node.service.payments.stages.intake import order_of
from node.service.settings.documents import DocumentChanges
from node.storage.tariff_files import SAMPLE_FOLDER
from tests.service.leader import SENT, Check, Leader, available_minor
from tests.service.one_node import START_NS, OneNode, raw
from tests.service.products.rails.exchange import ALPHA, BETA, FUNDS_MINOR, PLAN, PRICE_MINOR, Exchange
from tests.service.street import AbortedError
from tests.service.taxed import open_tax_accounts

SEND, QUERY = pb.ACTION_SEND, pb.ACTION_QUERY
RESERVED, CHARGED, REFUNDED = (PRICE_MINOR, 0), (PRICE_MINOR, PRICE_MINOR), (0, 0)
AIRTIME = payments_pb2.PAYMENT_KIND_BUY_AIRTIME
OVERDUE_S = 901


@pytest.fixture
async def exchange(node: OneNode) -> Exchange:
    return Exchange(node)


@pytest.fixture
async def sent(exchange: Exchange) -> Exchange:
    """Payment 1 was handed to a connector."""
    assert (await exchange.buy(1)).status_name == "provider_has_not_answered"
    assert await exchange.claim() == [(1, SEND)]
    return exchange


def events(exchange: Exchange) -> list[feed_pb2.PaymentEvent]:
    store = exchange.node.store
    reader = FeedReader(store, exchange.leader.view)
    page = reader.read(1, 0, store.applied_position, payments=True, transfers=False, notices=True)
    return [one.payment for one in page.events if one.HasField("payment")]


# --- routing ----------------------------------------------------------------------------------------------------------


async def test_longest_prefix_chooses_the_partner_and_partners_have_separate_queues(exchange: Exchange) -> None:
    await exchange.buy(1, ALPHA)
    await exchange.buy(2, BETA)
    assert await exchange.claim("beta", 1) == [(2, SEND)]
    assert await exchange.report(2, pb.OUTCOME_SETTLED, partner="alpha") == pb.STATE_UNSPECIFIED
    assert await exchange.report(1, pb.OUTCOME_SETTLED) == pb.STATE_UNSPECIFIED  # never sent
    assert exchange.money() == (2 * PRICE_MINOR, 0)


async def test_queries_that_are_due_together_are_each_claimed_once(exchange: Exchange) -> None:
    for number in (1, 2, 3):
        await exchange.buy(number)
    await exchange.claim()
    await exchange.wait(61)
    assert [await exchange.claim(count=2) for _ in range(3)] == [[(1, QUERY), (2, QUERY)], [(3, QUERY)], []]


@pytest.mark.parametrize("msisdn", ["0110000007", "+14155552671", "x"])
async def test_number_without_route_is_refused_before_money_is_reserved(exchange: Exchange, msisdn: str) -> None:
    assert (await exchange.buy(1, msisdn)).status_name == "payee_not_found"
    assert (exchange.money(), await exchange.claim()) == (REFUNDED, [])


async def test_new_routes_need_two_people_begin_on_time_and_move_no_earlier_payment(exchange: Exchange) -> None:
    rules = raft_pb2.PutDocument(kind="two_persons", key="all", body=b'documents = ["tariff"]', author="amina")
    exchange.node.command(put_document=rules)
    begins = datetime.fromtimestamp(START_NS // 10**9 + 60, UTC).isoformat()
    body = PLAN.replace("2020-01-01T00:00:00+03:00", begins).replace('2547 = "alpha"', '2547 = "beta"').encode()
    put = await exchange.call("PutDocument", "operator/amina", request_id=raw(10**9), kind="rails", body=body)
    assert (await exchange.approve(put.proposal_id, "operator/baraka")).outcome == "ok"
    await exchange.buy(1)
    await exchange.wait(60)
    await exchange.buy(2)
    assert (await exchange.buy(1)).duplicate
    assert (await exchange.claim("alpha"), await exchange.claim("beta")) == ([(1, SEND)], [(2, SEND)])


@pytest.mark.parametrize(
    ("old", "new", "named"),
    [
        ('"KES"', '"XXX"', "currency"),
        ("+03:00", "", "effective"),
        ("balance_low_minor = 700", "review_after_s = 119", "review_after_s"),
        ("balance_low_minor", "balance_lo", "balance_lo"),
        ("2547 =", "07 =", "airtime"),
        ('= "beta"', '= "gamma"', "airtime.25473"),
        ("[partners.beta]", "[partners.beta]\n[partners.Gamma]", "partners"),
        ("[partners.beta]", "[partners.beta]\n[partners.gamma]", "KES/partner-gamma"),
    ],
)
async def test_bad_routes_are_refused(exchange: Exchange, old: str, new: str, named: str) -> None:
    body = PLAN.replace(old, new).encode()
    with pytest.raises(AbortedError, match=named):
        await exchange.call("PutDocument", "operator/amina", request_id=raw(10**9), kind="rails", body=body)


async def test_routes_are_refused_while_an_older_release_could_lead(node: OneNode) -> None:
    node.put_rules(ruleset.SAFEGUARDS - 1)
    unused: Any = None
    with pytest.raises(ValueError, match="older release"):
        DocumentChanges(node.store, unused, int, FraudRules()).of(
            raft_pb2.PutDocument(kind="rails", body=PLAN.encode())
        )


async def test_payment_that_the_fraud_check_would_hold_is_never_sent(node: OneNode) -> None:
    check = Check()
    check.decision = FraudDecision.HOLD
    exchange = Exchange(node, fraud=check)
    assert (await exchange.buy(1)).status_name == "refused_by_fraud_check"
    assert (exchange.money(), await exchange.claim()) == (REFUNDED, [])


async def test_challenged_payment_is_sent_only_after_the_answer_and_keeps_its_id(node: OneNode) -> None:
    check = Check()
    check.would_ask = True
    exchange = Exchange(node, fraud=check)
    assert (await exchange.buy(1, question_max=Question.ID_DIGITS)).status_name == "payment_challenged"
    assert (exchange.money(), await exchange.claim()) == (REFUNDED, [])
    payment = payments_pb2.Payment(**SENT | {"kind": AIRTIME, "payee": ALPHA, "amount_minor": PRICE_MINOR})
    answered: Any = order_of(exchange.leader.view, 1, payment, answer=ALPHA[-3:])
    assert (await exchange.leader.pipeline.decide(answered, "")).status_name == "provider_has_not_answered"
    assert await exchange.claim() == [(1, SEND)]
    exchange.new_leader()
    assert (await exchange.report(1, pb.OUTCOME_SETTLED), exchange.money()) == (pb.STATE_SETTLED, CHARGED)


async def test_simulated_provider_and_connectors_leave_each_others_payments_alone(exchange: Exchange) -> None:
    await exchange.buy(1)
    other, provider = Leader(exchange.node, airtime_waits=True), SimulatedProvider()
    await other.pay(2, kind=AIRTIME, payee=ALPHA, amount_minor=1_000)
    assert await exchange.claim() == [(1, SEND)]
    await AirtimeRunner(exchange.node, exchange.node.store, other.view, other.admission, provider).poll()
    assert [*provider.topped_up] == [raw(2)]


# --- claims and reports -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("outcome", "money", "state"),
    [
        (pb.OUTCOME_SETTLED, CHARGED, feed_pb2.PAYMENT_STATE_RELEASED),
        (pb.OUTCOME_FAILED, REFUNDED, feed_pb2.PAYMENT_STATE_CANCELLED),
        (pb.OUTCOME_REVERSED, REFUNDED, feed_pb2.PAYMENT_STATE_CANCELLED),
    ],
)
async def test_final_report_ends_a_frozen_payers_reservation_once(
    sent: Exchange, outcome: int, money: tuple[int, int], state: int
) -> None:
    sent.node.set_flags(sent.accounts["wanjiku"], AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS | AccountFlag.FROZEN)
    await sent.report(1, outcome)
    position = sent.node.store.applied_position
    await sent.report(1, outcome, pb.OUTCOME_ACCEPTED, pb.OUTCOME_UNKNOWN)
    await sent.wait(OVERDUE_S)
    assert (sent.money(), await sent.claim(), sent.node.store.applied_position) == (money, [], position)
    assert [one.state for one in events(sent)] == [feed_pb2.PAYMENT_STATE_HELD, state]
    assert not sent.engine.schedule.entries


async def test_after_the_lease_any_leader_only_asks(sent: Exchange) -> None:
    sent.new_leader()
    assert await sent.claim() == []
    await sent.wait(60)
    assert (await sent.claim(), await sent.claim()) == ([(1, QUERY)], [])
    for pause_s in (2, 4):
        await sent.report(1, pb.OUTCOME_UNKNOWN)
        await sent.wait(pause_s - 1)
        assert await sent.claim() == []
        await sent.wait(1)
        assert await sent.claim() == [(1, QUERY)]


async def test_of_two_competing_claims_only_the_first_in_the_log_sends(exchange: Exchange) -> None:
    await exchange.buy(1)
    exchange.node.immediate = False
    first = asyncio.create_task(exchange.claim())
    await exchange.node.until_waiting(1)
    exchange.start(START_NS)  # The same term and time, so that both writes are identical and reach the log.
    second = asyncio.create_task(exchange.claim())
    await exchange.node.until_waiting(2)
    exchange.node.apply_next()
    exchange.node.apply_next()
    assert (await first, await second) == ([(1, SEND)], [])


async def test_payment_from_a_restored_backup_is_not_sent(exchange: Exchange) -> None:
    await exchange.buy(1)
    generation = Generation(START_NS // 10**9, "0123456789abcdef", exchange.node.store.applied_position)
    exchange.node.store.apply([LogEntry(generation.position, 1, entry_of(generation))])
    exchange.new_leader()
    assert await exchange.claim() == [(1, QUERY)]
    assert (await exchange.report(1, pb.OUTCOME_SETTLED), exchange.money()) == (pb.STATE_SETTLED, CHARGED)


async def test_replaced_leader_does_not_ignore_what_its_successor_may_have_sent(exchange: Exchange) -> None:
    await exchange.buy(1)
    with patch.object(exchange.node, "read_index", lambda answer: answer(None)):
        with pytest.raises(AbortedError, match="not the leader"):
            await exchange.report(1, pb.OUTCOME_SETTLED)
        with pytest.raises(AbortedError, match="not the leader"):
            await exchange.call("RequestQueries", queries=[{"partner": "alpha", "payment_id": raw(1)}])


async def test_callback_makes_a_query_due_also_after_settlement(sent: Exchange) -> None:
    await sent.report(1, pb.OUTCOME_ACCEPTED, provider_reference="AT-1")
    others = [{"partner": "beta", "provider_reference": "AT-1"}, {"partner": "alpha"}]
    assert ((await sent.call("RequestQueries", queries=others)).found, await sent.claim()) == (0, [])
    for name in ({"provider_reference": "AT-1"}, {"payment_id": raw(1)}):
        await sent.call("RequestQueries", queries=[{"partner": "alpha", **name}])
        assert await sent.claim() == [(1, QUERY)]
        await sent.report(1, pb.OUTCOME_SETTLED)
    assert not sent.engine.schedule.entries


async def call_back(exchange, *references, partner="alpha"):
    for first in range(0, len(references), BATCH_MAX):
        queries = [{"partner": partner, "provider_reference": one} for one in references[first : first + BATCH_MAX]]
        await exchange.call("RequestQueries", queries=queries)


@pytest.mark.parametrize(
    ("named", "age_s", "outcome", "pause_s"),
    [
        ("AT-1", 59, pb.OUTCOME_ACCEPTED, 16),
        ("AT-1", 60, pb.OUTCOME_ACCEPTED, 2),
        ("forged", 0, pb.OUTCOME_ACCEPTED, 2),
        ("AT-1", 0, pb.OUTCOME_UNKNOWN, 2),
    ],
)
async def test_accepted_payment_awaits_its_callback_only_while_callbacks_arrive(sent, named, age_s, outcome, pause_s):
    await sent.report(1, pb.OUTCOME_ACCEPTED, provider_reference="AT-1")
    await call_back(sent, named)
    await sent.report(1, pb.OUTCOME_SETTLED)
    await sent.wait(age_s)
    await sent.buy(2)
    assert await sent.claim() == [(2, SEND)]
    await sent.report(2, outcome, provider_reference="AT-2")
    await sent.wait(pause_s - 1)
    assert await sent.claim() == []
    await sent.wait(1)
    assert await sent.claim() == [(2, QUERY)]


@pytest.mark.parametrize(("partner", "pause_s"), [("alpha", 16), ("beta", 2)])
async def test_accepted_payment_awaits_its_callback_while_a_connector_handles_callbacks(sent, partner, pause_s):
    await sent.call("ClaimPayments", "connector/a", capacities=[{"partner": partner, "has_callbacks": True}])
    await sent.report(1, pb.OUTCOME_ACCEPTED, provider_reference="AT-1")
    await sent.wait(pause_s - 1)
    assert await sent.claim() == []
    await sent.wait(1)
    assert await sent.claim() == [(1, QUERY)]


async def test_status_that_lags_behind_its_callback_is_soon_queried_again(sent):
    await sent.report(1, pb.OUTCOME_ACCEPTED, provider_reference="AT-1")
    await call_back(sent, "AT-1")
    assert await sent.claim() == [(1, QUERY)]
    await sent.report(1, pb.OUTCOME_ACCEPTED)
    await sent.wait(4)
    assert await sent.claim() == [(1, QUERY)]


@pytest.mark.parametrize(
    ("partner", "later", "claims"),
    [("alpha", EARLY_CALLBACKS_MAX - 1, [(1, QUERY)]), ("alpha", EARLY_CALLBACKS_MAX, []), ("beta", 0, [])],
)
async def test_callback_that_overtakes_the_report_of_its_reference_is_remembered(sent, partner, later, claims):
    await call_back(sent, "AT-1", *map(str, range(later)), partner=partner)
    await sent.report(1, pb.OUTCOME_ACCEPTED, provider_reference="AT-1")
    assert await sent.claim() == claims
    await sent.report(1, pb.OUTCOME_SETTLED)
    assert (sent.money(), sent.engine.schedule.entries) == (CHARGED, {})


async def test_query_after_settlement_is_repeated_until_the_partner_answers(sent: Exchange) -> None:
    await sent.report(1, pb.OUTCOME_SETTLED)
    await sent.call("RequestQueries", queries=[{"partner": "alpha", "payment_id": raw(1)}])
    for outcome in (pb.OUTCOME_UNKNOWN, pb.OUTCOME_UNKNOWN, pb.OUTCOME_REVERSED):
        assert await sent.claim() == [(1, QUERY)]
        await sent.report(1, outcome)
        await sent.wait(10)
    assert (sent.money(), sent.engine.schedule.entries) == (REFUNDED, {})


async def test_unanswered_queries_after_settlement_come_to_an_end(sent: Exchange) -> None:
    await sent.report(1, pb.OUTCOME_SETTLED)
    await sent.call("RequestQueries", queries=[{"partner": "alpha", "payment_id": raw(1)}])
    for _ in range(10):
        assert await sent.claim() == [(1, QUERY)]
        await sent.report(1, pb.OUTCOME_UNKNOWN)
        await sent.wait(600)
    assert (await sent.claim(), sent.money(), sent.engine.schedule.entries) == ([], CHARGED, {})


@pytest.mark.parametrize(
    ("method", "fields"),
    [
        ("ClaimPayments", {"capacities": [{"sends_max": CLAIMS_MAX, "queries_max": 1}]}),
        ("ClaimPayments", {"capacities": [{}] * (payments.PARTNERS_IN_CLAIM_MAX + 1)}),
        ("ClaimPayments", {"reports": [{}] * (CLAIMS_MAX + 1)}),
        ("ReportOutcomes", {"reports": [{}] * (CLAIMS_MAX + 1)}),
        ("RequestQueries", {"queries": [{}] * (BATCH_MAX + 1)}),
    ],
)
async def test_oversized_call_is_refused(exchange: Exchange, method: str, fields: dict[str, Any]) -> None:
    with pytest.raises(AbortedError, match=f"{next(iter(fields))}:.* at most"):
        await exchange.call(method, **fields)


# --- review -----------------------------------------------------------------------------------------------------------


async def test_unknown_outcome_stays_reserved_and_goes_to_review(sent: Exchange) -> None:
    await sent.report(1, pb.OUTCOME_UNKNOWN, detail="HTTP\n502")
    with pytest.raises(AbortedError, match="not waiting"):
        await sent.propose(1, pb.RESOLUTION_REFUND)
    await sent.wait(400 * 86_400)
    sent.node.write(encode_entry(sent.leader.now_ns))
    reversal = await sent.leader.pay(2, kind=payments_pb2.PAYMENT_KIND_REVERSAL, original_payment_id=raw(1))
    assert reversal.status_name == "original_is_not_reversible"
    sent.new_leader()
    assert (sent.money(), await sent.in_review(), await sent.claim()) == (RESERVED, [1], [(1, QUERY)])


@pytest.mark.parametrize(
    ("resolution", "money"), [(pb.RESOLUTION_DELIVERED, CHARGED), (pb.RESOLUTION_REFUND, REFUNDED)]
)
async def test_resolution_needs_a_second_person(sent: Exchange, resolution: int, money: tuple[int, int]) -> None:
    await sent.wait(OVERDUE_S)
    proposal_id = await sent.propose(1, resolution)
    with pytest.raises(AbortedError, match="another person"):
        await sent.approve(proposal_id, "operations/amina")
    await sent.report(1, pb.OUTCOME_UNKNOWN, detail="Not found")  # This does not outdate the proposal.
    assert sent.money() == RESERVED
    decided = await sent.approve(proposal_id)
    assert (decided.outcome, sent.money(), await sent.in_review()) == ("ok", money, [])
    receipt = (await sent.shown(1)).receipt
    assert receipt in decided.what
    assert (await sent.call("GetOutgoingPayment", receipt=receipt)).changes[-1].author == "amina and baraka"


async def test_long_queue_is_not_read_again_for_each_check_or_decision(exchange: Exchange) -> None:
    for number in range(1, 11):
        await exchange.buy(number, amount_minor=PRICE_MINOR + 100 * number)
    await exchange.claim()
    with patch.object(exchange.engine.routes, "partner", wraps=exchange.engine.routes.partner) as settings_read:
        await exchange.wait(OVERDUE_S)
    with patch.object(outgoing, "standing_of", wraps=outgoing.standing_of) as payments_read:
        await exchange.approve(await exchange.propose(3, pb.RESOLUTION_REFUND))
    assert {call.args[1].payment_id for call in payments_read.call_args_list} == {3}
    assert (settings_read.call_count, len(await exchange.in_review())) == (1, 9)


@pytest.mark.parametrize("purpose", ["end", "partner-discount"])
async def test_batch_is_settled_in_one_entry_although_a_transfer_id_is_used_up(exchange: Exchange, purpose) -> None:
    for number in (1, 2, 3):
        await exchange.buy(number)
    await exchange.claim()
    await exchange.leader.admission.submit(transfers=pack_chain(derived_id(2, purpose), [Leg(1, 1, 1, 1, 404)]))
    before, settled = exchange.node.store.applied_position, {"outcome": pb.OUTCOME_SETTLED, "discount_minor": 10}
    await exchange.reporting.report([pb.Report(payment_id=raw(one), partner="alpha", **settled) for one in (1, 2, 3)])
    assert exchange.money() == (3 * PRICE_MINOR, 3 * (PRICE_MINOR - 10))
    assert exchange.node.store.applied_position == before + 1


async def test_partners_answer_overrides_a_pending_resolution(sent: Exchange) -> None:
    await sent.wait(OVERDUE_S)
    proposal_id = await sent.propose(1, pb.RESOLUTION_REFUND)
    await sent.report(1, pb.OUTCOME_SETTLED)
    assert "no effect" in (await sent.call("GetProposal", proposal_id=proposal_id)).proposal.now
    assert ((await sent.approve(proposal_id)).outcome, sent.money()) == ("document_version_differs", CHARGED)


async def test_payment_that_no_connector_takes_in_time_is_refunded_without_staff(exchange: Exchange) -> None:
    await exchange.buy(1)
    await exchange.wait(OVERDUE_S - 10)
    assert exchange.money() == RESERVED
    await exchange.wait(10)
    assert (exchange.money(), await exchange.claim(), await exchange.in_review()) == (REFUNDED, [], [])
    assert events(exchange)[-1].state == feed_pb2.PAYMENT_STATE_CANCELLED


async def test_unsent_payment_in_review_can_only_be_refunded_and_is_then_never_sent(exchange: Exchange) -> None:
    await exchange.buy(1)
    flagged = outgoing.Progress(payment_id=raw(1).hex(), state=outgoing.OutgoingState.NEEDS_REVIEW)  # by release 0.3.0
    exchange.node.command(
        put_document=outgoing.PROGRESS.put(outgoing.find_outgoing(exchange.leader.view, 1).key, flagged).put_document
    )
    with pytest.raises(AbortedError, match="must be refund"):
        await exchange.propose(1, pb.RESOLUTION_DELIVERED)
    await exchange.approve(await exchange.propose(1, pb.RESOLUTION_REFUND))
    assert (exchange.money(), await exchange.claim()) == (REFUNDED, [])


@pytest.mark.parametrize(
    ("outcomes", "money"),
    [((pb.OUTCOME_SETTLED, pb.OUTCOME_FAILED), CHARGED), ((pb.OUTCOME_FAILED, pb.OUTCOME_SETTLED), REFUNDED)],
)
async def test_contradiction_moves_no_money_and_goes_to_staff(
    sent: Exchange, outcomes: tuple[int, int], money: tuple[int, int]
) -> None:
    await sent.report(1, *outcomes)
    sent.new_leader()
    assert await sent.in_review() == [1]
    await sent.approve(await sent.propose(1, pb.RESOLUTION_CLOSE))
    await sent.report(1, outcomes[1])
    assert (sent.money(), await sent.in_review()) == (money, [])


# --- reversals and reconciliation -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("fee", "charged"),
    [
        ("bands = [[1, 10000, 3]]", (PRICE_MINOR + 300, PRICE_MINOR)),
        ('bearer = "business"\nbands = [[1, 10000, 3]]', (PRICE_MINOR, PRICE_MINOR - 300)),
        ('bearer = "shared"\nbands = [[1, 10000, 3, 2]]', (PRICE_MINOR + 300, PRICE_MINOR - 200)),
        (
            'bands = [[1, 10000, 3]]\n[[taxes]]\nname = "VAT"\naccount = "tax-vat"\non = "fee"\nincluded = false\n'
            "percent = 16",
            (PRICE_MINOR + 348, PRICE_MINOR),
        ),
    ],
)
async def test_reversal_refunds_a_frozen_payer_once_with_the_fee(
    node: OneNode, fee: str, charged: tuple[int, int]
) -> None:
    text = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_text(encoding="utf-8")
    start = text.index("bands", text.index("[buy_airtime]"))
    text = text[:start] + fee + text[text.index("]]", start) + 2 :]
    text = text.replace("excise_percent = 15", "") if "taxes" in fee else text
    exchange = Exchange(node, tariffs=DatedTariffs([tariff_of(text.encode(), "with a fee")]))
    open_tax_accounts(node)
    await exchange.buy(1)
    await exchange.claim()
    await exchange.report(1, pb.OUTCOME_SETTLED)
    assert exchange.money() == charged
    node.set_flags(exchange.accounts["wanjiku"], AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS | AccountFlag.FROZEN)
    for _ in range(2):
        assert await exchange.report(1, pb.OUTCOME_REVERSED, pb.OUTCOME_SETTLED) == pb.STATE_REVERSED
        exchange.new_leader()
    assert (exchange.money(), await exchange.in_review()) == (REFUNDED, [])
    recent = recent_payments(exchange.leader.view, exchange.accounts["wanjiku"], 2, with_reserved=True)
    assert [one.amount_minor for one in recent] == [charged[0], -charged[0]]
    _, _, refund = events(exchange)
    assert (refund.state, refund.payer_available_minor) == (feed_pb2.PAYMENT_STATE_CANCELLED, FUNDS_MINOR)


async def test_reversal_for_a_closed_account_goes_to_staff(sent: Exchange) -> None:
    await sent.report(1, pb.OUTCOME_SETTLED)
    payer = sent.accounts["wanjiku"]
    sent.node.fund(sent.accounts["issuance"], available_minor(sent.node, payer), payer)
    sent.node.set_flags(payer, AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS | AccountFlag.CLOSED)
    assert await sent.report(1, pb.OUTCOME_REVERSED) == pb.STATE_REVERSED
    assert (await sent.in_review(), [*(await sent.shown(1)).resolutions]) == ([1], [pb.RESOLUTION_CLOSE])


async def test_report_and_metrics_show_one_partners_day(sent: Exchange, monkeypatch: pytest.MonkeyPatch) -> None:
    sent.node.fund(sent.accounts["issuance"], 90_000, sent.accounts["alpha"])
    for number, msisdn in ((2, ALPHA), (3, BETA), (4, ALPHA)):
        await sent.buy(number, msisdn)
    sent.leader.now_ns += 86_400 * 10**9
    await sent.buy(5)
    await sent.claim()
    await sent.engine.poll()
    await sent.report(2, pb.OUTCOME_SETTLED)
    monkeypatch.setattr(staff, "BATCH_MAX", 2)
    day = {"partner": "alpha", "currency": "KES", "day": f"{datetime.fromtimestamp(START_NS // 10**9, UTC):%F}"}
    first = await sent.call("GetPartnerReport", **day)
    second = await sent.call("GetPartnerReport", page_token=first.next_page_token, **day)
    assert [(one.payment_id[-1], one.state) for one in (*first.payments, *second.payments)] == [
        (1, pb.STATE_NEEDS_REVIEW), (2, pb.STATE_SETTLED), (4, pb.STATE_SENDING),
    ]  # fmt: skip
    assert (second.next_page_token, second.prepaid_minor) == ("", 70_000)
    samples = (one for family in RailsMetrics(sent.parts).collect() for one in family.samples)
    values = {(one.name.removeprefix("kibubu_"), *one.labels.values()): one.value for one in samples}
    assert values["partner_prepaid_minor", "alpha", "KES"] == 70_000
    assert values["partner_prepaid_low_minor", "alpha", "KES"] == 700
    assert [values["outgoing_payments", "alpha", state] for state in ("sending", "needs_review")] == [2, 1]
    assert terms.partner_account(sent.node.store, "KES", "gamma") == 0
