"""The fraud check of payments through partners, whose destinations all share the partner's account."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from typing import Any

import numpy as np
import pytest
from kibubu.payments.v1 import payments_pb2
from kibubu.rails.v1 import rails_pb2 as pb

from fraud.ledger.replay import Replay
from fraud.model import SHIPPED, load_model
from node.ledger.columns import AccountKind, Column
from node.ledger.features import HOUR_NS
from node.ledger.statuses import FraudDecision, Question
from node.products.airtime.jobs import AirtimeRunner, SimulatedProvider
from node.products.rails import terms
from node.products.rails.records.destinations import BANK_ACCOUNT, BankAccount
from node.service.accounts import customer_records
from node.service.fraud.client import Scores
from node.service.fraud.rules import FraudRules, Listed, Rule
from node.service.payments.challenges import payee_endings
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.stages.intake import order_of
from tests.fraud.ledger.test_replay import entries, facts_of
from tests.service.leader import SENT, Check, Leader, available_minor
from tests.service.one_node import PIN, OneNode
from tests.service.products.rails.exchange import Exchange

RESERVED, CHALLENGED, REFUSED = "provider_has_not_answered", "payment_challenged", "refused_by_fraud_check"
PLAN = b"""currency = "KES"
effective = 2021-01-01T00:00:00+03:00
partners = {alpha = {}, switch = {}}
airtime = {2547 = "alpha"}
billers.power = {name = "Power", partner = "switch", code = "power"}
wallets.other = {name = "Other", partner = "switch"}
banks.first = {name = "First", partner = "switch", code = "1"}
banks.second = {name = "Second", partner = "switch", code = "2"}
"""
PHONE, OTHER_NUMBER, ID_ENDING = "254733000007", "254733000008", "678"
AIRTIME = {"kind": payments_pb2.PAYMENT_KIND_BUY_AIRTIME, "payee": PHONE}
WALLET = {"kind": payments_pb2.PAYMENT_KIND_SEND_TO_WALLET, "institution": "other", "payee": PHONE}
BANK = {"kind": payments_pb2.PAYMENT_KIND_SEND_TO_BANK, "institution": "first", "payee": "0123456789"}
METER = {"kind": payments_pb2.PAYMENT_KIND_PAY_UTILITY, "institution": "power", "payee": "45012345678"}
Rail = dict[str, Any]
on_each_rail = pytest.mark.parametrize(
    "rail", [AIRTIME, WALLET, BANK, METER], ids=["airtime", "wallet", "bank", "meter"]
)


class ShippedModel:
    """The shipped model in the sidecar's place."""

    def __init__(self) -> None:
        self._model = load_model(SHIPPED)

    async def score(self, rows: Any, meanwhile: Callable[[], None], ledgers=()) -> Scores:
        meanwhile()
        scored = self._model.score(rows)
        return Scores(
            scored.probabilities, scored.reasons, scored.decisions, self._model.version,
            challenges=scored.challenges.astype(np.uint8),
        )  # fmt: skip


class Customer(Exchange):
    """A customer with a registered ID, who can pay on every rail."""

    def __init__(self, node: OneNode, fraud: Any) -> None:
        super().__init__(node, fraud=fraud)
        self.check, self.account, self._ids, self.last = fraud, self.accounts["wanjiku"], itertools.count(1), 0
        node.account("system", "KES/partner-switch", kind=AccountKind.LIQUIDITY, flags=0)
        node.command(put_document=terms.RAILS.put(terms.check_document("", PLAN), PLAN).put_document)
        identity = customer_records.Identity("passport", "AK345678X", "1990-01-01")
        record = customer_records.Customer(b"r", "", "W K", identity, 0, 0)
        node.command(put_document=customer_records.CUSTOMER.put(self.account, record).put_document)

    async def pay(self, rail: Rail, amount_minor: int = 50_000) -> str:
        self.last = next(self._ids)
        outcome = await self.leader.pay(self.last, amount_minor=amount_minor, question_max=Question.ID_DIGITS, **rail)
        return str(outcome.status_name)

    async def answer(self, rail: Rail, amount_minor: int) -> str:
        payment = payments_pb2.Payment(**SENT | rail | {"amount_minor": amount_minor})
        order: Any = order_of(self.leader.view, self.last, payment, answer=ID_ENDING)
        return str((await self.leader.pipeline.decide(order, "")).status_name)

    async def pays_with_outcomes(self, rail: Rail, *outcomes: int, amount_minor: int = 50_000) -> None:
        partner = "alpha" if rail["kind"] == AIRTIME["kind"] else "switch"
        assert await self.pay(rail, amount_minor) == RESERVED
        await self.claim(partner)
        for outcome in outcomes:
            await self.report(self.last, outcome, partner=partner)
            await self.wait(1)

    def days_pass(self, days: int) -> None:
        self.leader.now_ns += days * 24 * HOUR_NS

    def reserved_minor(self) -> int:
        return int(self.node.store.columns[self.account, Column.DEBITS_PENDING])


@pytest.fixture
async def customer(node: OneNode) -> Customer:
    return Customer(node, Check())


@pytest.fixture
async def regular(node: OneNode) -> Customer:
    """A customer of four months, who pays about KES 400 every other day and has KES 10,000 left."""
    customer = Customer(node, ShippedModel())
    customer.days_pass(60)
    usual: list[Rail] = [{}, {"kind": payments_pb2.PAYMENT_KIND_PAY_TILL, "payee": "123456"}, {"payee": "0712000003"}]
    for day, rail in zip(range(30), itertools.cycle(usual)):
        customer.days_pass(2)
        node.fund(customer.account, 40_000, customer.accounts["issuance"])
        assert await customer.pay(rail, 30_000 + day % 3 * 10_000) == "ok"
    customer.days_pass(1)
    for number in range(40):  # The model also reads the airtime partner's account, which is never idle in practice.
        phone = f"2547130000{number:02}"
        node.fund(node.account("msisdn", phone, pin=PIN), 100_000, customer.accounts["issuance"])
        assert await customer.pay(AIRTIME | {"payer_msisdn": phone, "payee": phone}, 10_000) == RESERVED
    return customer


async def test_airtime_drain_is_refused_before_anything_is_reserved(regular: Customer) -> None:
    assert (await regular.pay(AIRTIME, 950_000), regular.reserved_minor()) == (REFUSED, 0)


@pytest.mark.parametrize("rail", [WALLET, BANK, METER], ids=["wallet", "bank", "meter"])
async def test_drain_is_challenged_before_anything_is_reserved(regular: Customer, rail: Rail) -> None:
    before_minor = available_minor(regular.node, regular.account)
    assert await regular.pay(rail, 950_000) == CHALLENGED
    assert (available_minor(regular.node, regular.account), regular.reserved_minor()) == (before_minor, 0)
    assert await regular.claim("switch") == []
    assert await regular.answer(rail, 950_000) == RESERVED
    assert regular.reserved_minor() >= 950_000


@on_each_rail
async def test_first_payment_of_ordinary_size_passes(regular: Customer, rail: Rail) -> None:
    assert await regular.pay(rail, 10_000 if rail is AIRTIME else 50_000) == RESERVED


async def test_transfers_to_her_own_bank_do_not_let_a_drain_to_another_account_pass(regular: Customer) -> None:
    for _ in range(3):
        await regular.pays_with_outcomes(BANK, pb.OUTCOME_SETTLED)
        regular.days_pass(8)
    assert await regular.pay(BANK | {"payee": "9876543210"}, 780_000) == CHALLENGED


@on_each_rail
@pytest.mark.parametrize(
    ("outcomes", "days", "changes", "amount_minor", "status"),
    [
        ([pb.OUTCOME_SETTLED], 8, {}, 100_000, RESERVED),
        ([pb.OUTCOME_SETTLED], 8, {}, 100_100, CHALLENGED),
        ([pb.OUTCOME_SETTLED], 6, {}, 50_000, CHALLENGED),
        ([pb.OUTCOME_SETTLED], 8, {"payee": OTHER_NUMBER}, 50_000, CHALLENGED),
        ([pb.OUTCOME_FAILED], 8, {}, 50_000, CHALLENGED),
        ([pb.OUTCOME_SETTLED, pb.OUTCOME_REVERSED], 8, {}, 50_000, CHALLENGED),
        ([pb.OUTCOME_SETTLED, pb.OUTCOME_FAILED], 8, {}, 50_000, CHALLENGED),
        ([], 8, {}, 50_000, CHALLENGED),
    ],
    ids=["known", "more", "recent", "other number", "voided", "reversed", "contradicted", "undelivered"],
)
async def test_only_an_old_delivered_payment_makes_a_destination_known(
    customer: Customer, rail: Rail, outcomes: list[int], days: int, changes: Rail, amount_minor: int, status: str
) -> None:
    await customer.pays_with_outcomes(rail, *outcomes)
    customer.days_pass(days)
    customer.check.would_ask = True
    assert await customer.pay(rail | changes, amount_minor) == status


@on_each_rail
@pytest.mark.parametrize(("label", "status"), [("fraud", CHALLENGED), ("honest", RESERVED)])
@pytest.mark.parametrize("labelled", ["old", "answered", "recent"])
async def test_payment_marked_as_fraud_makes_its_destination_unknown(
    customer: Customer, rail: Rail, labelled: str, label: str, status: str
) -> None:
    await customer.pays_with_outcomes(rail, pb.OUTCOME_SETTLED)
    if labelled == "answered":
        customer.check.would_ask = True
        assert (await customer.pay(rail), await customer.answer(rail, 50_000)) == (CHALLENGED, RESERVED)
    customer.days_pass(8)
    customer.check.would_ask = True
    if labelled == "recent":
        assert await customer.pay(rail, 10_000) == RESERVED
    body = f'label = "{label}"\nsource = "confirmed"\n'.encode()
    put = {"kind": "fraud_label", "key": f"{customer.last:032x}", "body": body, "author": "amina"}
    customer.node.command(put_document=put)
    assert await customer.pay(rail, 60_000) == status


@pytest.mark.parametrize(
    ("verdict", "status"), [(Rule.REFUSE_LIST, REFUSED), (Rule.HOLD_LIST, REFUSED), (Rule.ALLOW_LIST, RESERVED)]
)
async def test_listed_agent_cannot_settle_to_the_bank(customer: Customer, verdict: Rule, status: str) -> None:
    node, leader, phone = customer.node, customer.leader, "254711000001"
    own = BankAccount(institution="first", account="0123456789", name="Agent One")
    node.command(put_document=BANK_ACCOUNT.put(node.agents()["agent"], own).put_document)
    rules = FraudRules(lists=(Listed(phone, verdict, leader.now_ns + HOUR_NS),))
    leader.pipeline = PaymentPipeline(
        leader.view, leader.admission, customer.check, leader.metrics, unscored_allow_max_minor=0, rules=lambda: rules
    )
    settlement = {"kind": payments_pb2.PAYMENT_KIND_SETTLE_TO_BANK, "payer_msisdn": phone, "payee": ""}
    assert await customer.pay(settlement | {"pin": "9753"}) == "pin_wrong"  # The list is not revealed without the PIN.
    assert await customer.pay(settlement) == status


async def test_same_number_at_another_bank_is_not_known(customer: Customer) -> None:
    await customer.pays_with_outcomes(BANK, pb.OUTCOME_SETTLED)
    customer.days_pass(8)
    customer.check.decision = FraudDecision.HOLD
    assert [await customer.pay(BANK), await customer.pay(BANK | {"institution": "second"})] == [RESERVED, REFUSED]


async def test_known_destination_cannot_be_used_to_drain_in_pieces(customer: Customer) -> None:
    await customer.pays_with_outcomes(BANK, pb.OUTCOME_SETTLED)
    customer.days_pass(8)
    customer.check.would_ask = True
    assert [await customer.pay(BANK, 40_000) for _ in range(3)] == [RESERVED, RESERVED, CHALLENGED]
    assert await customer.pay(BANK, 10_000) == CHALLENGED  # The open challenge is not avoided by paying less.


async def test_own_phone_is_known_for_twice_the_usual_amount(customer: Customer) -> None:
    own = AIRTIME | {"payee": SENT["payer_msisdn"]}
    assert await customer.pay({}, 51_200) == "ok"
    customer.check.would_ask = True
    assert [await customer.pay(own, 60_000), await customer.pay(own, 60_000)] == [RESERVED, CHALLENGED]


@pytest.mark.parametrize("rail", [AIRTIME, WALLET], ids=["airtime", "wallet"])
@pytest.mark.parametrize(
    ("verdict", "decision"),
    [
        (Rule.REFUSE_LIST, FraudDecision.ALLOW),
        (Rule.HOLD_LIST, FraudDecision.ALLOW),
        (Rule.ALLOW_LIST, FraudDecision.REFUSE),
    ],
)
async def test_lists_restrict_a_destinations_phone_number(
    customer: Customer, rail: Rail, verdict: Rule, decision: FraudDecision
) -> None:
    rules = FraudRules(lists=(Listed(PHONE, verdict, customer.leader.now_ns + HOUR_NS),))
    leader = customer.leader
    leader.pipeline = PaymentPipeline(
        leader.view, leader.admission, customer.check, leader.metrics, unscored_allow_max_minor=0, rules=lambda: rules
    )
    assert await customer.pay(rail | {"payee": OTHER_NUMBER}) == RESERVED
    customer.check.decision = decision
    assert await customer.pay(rail | {"payee": "0" + PHONE[3:]}) == REFUSED


async def test_number_paid_at_another_provider_proves_nothing(customer: Customer) -> None:
    view = customer.leader.view
    order: Any = order_of(view, 99, payments_pb2.Payment(**SENT))
    await customer.pays_with_outcomes(WALLET, pb.OUTCOME_SETTLED)
    customer.days_pass(8)
    assert PHONE[-3:] in payee_endings(view, order, customer.leader.now_ns).shown


async def test_simulated_providers_airtime_is_delivered_only_after_the_answer(customer: Customer) -> None:
    node, provider = customer.node, SimulatedProvider()
    customer.check.would_ask = True
    customer.leader = leader = Leader(node, airtime_waits=True, fraud=customer.check)
    runner = AirtimeRunner(node, node.store, leader.view, leader.admission, provider)
    assert await customer.pay(AIRTIME) == CHALLENGED
    await runner.poll()
    assert (len(provider.topped_up), customer.reserved_minor()) == (0, 0)
    assert await customer.answer(AIRTIME, 50_000) == RESERVED
    await runner.poll()
    assert (len(provider.topped_up), customer.reserved_minor()) == (1, 0)
    assert available_minor(node, customer.accounts["airtime"]) == 50_000


async def test_log_replays_to_the_features_that_were_scored(customer: Customer) -> None:
    rails = [AIRTIME, WALLET, BANK, METER]
    for rail, outcome in itertools.product(rails, (pb.OUTCOME_SETTLED, pb.OUTCOME_FAILED)):
        await customer.pays_with_outcomes(rail, outcome)
        customer.days_pass(2)
    paid, _ = Replay(facts_of(customer.node, [])).take(entries(customer.node))
    assert paid["kind"].tolist() == [rail["kind"] for rail in rails for _ in range(2)]
    assert not paid["differs"].any()
