"""The town's fraud check decides as a node does, and criminals act on what it decides."""

from __future__ import annotations

import itertools
from dataclasses import dataclass, replace
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from fraud.model import SHIPPED, load_model
from fraud.simulate import DAY_NS, START_NS, SimulatedHistory, Typology, honest, incident_plans, ledger
from fraud.simulate.check import ASSUMED, FraudCheck, Proof, Proofs, as_a_node
from fraud.simulate.incident import RETRIES_MAX, Actor, Result
from fraud.simulate.ledger import PreFilter
from fraud.simulate.population import AIRTIME, BANK, HOUR_NS, IS_KNOWN, RAILS, SEND, Population, create_population
from fraud.simulate.replay import SimulationRun, joined
from node.ledger import features as f
from node.ledger import fraud_stops
from node.ledger.columns import COLUMN_COUNT, AccountKind
from node.ledger.statuses import FraudDecision, PaymentKind, Question, TransferCode
from node.payments.kinds import KINDS
from node.service.fraud.rules import FraudRules
from node.service.fraud.thresholds import Thresholds
from node.service.payments import challenges
from node.service.payments.order import Signing
from node.service.payments.rules import Context, Risk, StagedPayment
from node.service.payments.stages.risk import BatchRiskRules, RiskCheck
from node.service.payments.stages.validation import apply_risk_rules

PAYER, FRIEND, STRANGER, AGENT = range(1, 5)
NOW_NS = START_NS + 30 * DAY_NS


def accounts(pin_age_h: int, answer: str, answer_age_h: int) -> np.ndarray:
    columns = np.zeros((5, COLUMN_COUNT), np.int64)
    columns[:, f.CREATED], columns[:, f.KIND], columns[AGENT, f.KIND] = (
        START_NS,
        AccountKind.CUSTOMER,
        AccountKind.AGENT,
    )
    columns[PAYER, f.PIN_SET] = NOW_NS - pin_age_h * HOUR_NS
    for payee in (FRIEND, AGENT):
        f.update(columns, PAYER, payee, 900_000, int(TransferCode.PRINCIPAL), START_NS)
    then_ns = NOW_NS - answer_age_h * HOUR_NS
    fraud_stops.note_stop(columns[PAYER], True, then_ns)
    if answer != "none":
        fraud_stops.note_answer(columns[PAYER], True, answer == "right", then_ns)
    return columns


def of_a_node(columns: np.ndarray, payee: int, amount_minor: int, decision: FraudDecision, asks: bool) -> FraudDecision:
    parties = SimpleNamespace(listed=lambda _: {}, handle_of=lambda *_: "254712000001")
    view: Any = SimpleNamespace(store=SimpleNamespace(columns=columns), parties=parties)
    order: Any = SimpleNamespace(
        payer_account=PAYER, payee_account=payee, amount_minor=amount_minor, signing=Signing(), reference=b"",
        terms=KINDS[PaymentKind.CASH_OUT if payee == AGENT else PaymentKind.SEND_MONEY], ledger=404,
    )  # fmt: skip
    check = RiskCheck(view, None, None, 0, FraudRules, Thresholds)
    payment = StagedPayment(order, risk=Risk(decision, model_version=1), model_asks=asks)
    rules = BatchRiskRules(check, [payment], np.array([PAYER]), {order.ledger}, NOW_NS)
    apply_risk_rules(view, [payment], Context(NOW_NS, risk_rules=rules))
    return payment.risk.decision


@pytest.mark.parametrize("proof", Proof)
def test_it_decides_as_a_node(proof: Proof, monkeypatch: pytest.MonkeyPatch) -> None:
    same = challenges.Proof(Question.ID_DIGITS, lifts_hold=proof is Proof.SECRET)
    monkeypatch.setattr("node.service.payments.challenges.proof_for", lambda *_: same)
    decisions = (FraudDecision.ALLOW, FraudDecision.HOLD, FraudDecision.REFUSE)
    for past in itertools.product((1, 23, 25), ("none", "right", "wrong"), (0, 2, 23, 25, 73)):
        columns = accounts(*past)
        for case in itertools.product((FRIEND, STRANGER, AGENT), (999_900, 1_000_000), decisions, (False, True)):
            payee, amount_minor, decision, asks = case
            payment = np.array([NOW_NS, PAYER, payee, SEND, 0, amount_minor, 0, 0, 0, 0])
            assert as_a_node(columns, payment, decision, proof, would_ask=asks) is of_a_node(columns, *case), (
                past,
                case,
            )


@pytest.fixture(scope="module")
def population() -> Population:
    population = create_population(300, 12, 5)
    honest.add_honest_events(population)
    return population


def test_the_sieve_keeps_no_payment_from_its_decision(population: Population) -> None:
    model, events = load_model(SHIPPED), population.events()
    stops = []
    for changes in ({}, {"odds_min": 0.0, "stake_min_minor": 0.0}):
        check = FraudCheck(Proofs(population, events), model, replace(model.costs, fraud_share=0.05), ASSUMED, START_NS)
        check.pre_filter = check.pre_filter._replace(**changes)
        stops.append(np.array(check.stops(joined(list(SimulationRun(population, events, [], check).parts())))))
    assert stops[0].sum() > 10
    assert np.array_equal(*stops)


@dataclass
class Stopping:
    actor: Actor
    result: Result
    pre_filter = PreFilter()

    def meet(self, _columns: Any, _payment: Any, _row: Any, actor: Actor, _luck: float) -> Result:
        return self.result if actor is self.actor else Result.PAID


def theft(population: Population, check: Stopping | None, rail: int = 0) -> tuple[SimulatedHistory, int, int]:
    """Its payments, what left the victim, and what stuck with mules."""
    victim, mule = np.flatnonzero(population.joined_ns < START_NS)[1:3].tolist()
    plot = incident_plans.IncidentPlan(START_NS + DAY_NS, Typology.TAKE_OVER, victim, mule, seed=1, rail=rail)
    replay = SimulationRun(population, population.events()[:0], [plot], check)
    replay.fund(victim, 5_000_000)
    return joined(list(replay.parts())), replay.incidents[0].taken_minor, replay.incidents[0].stuck_minor


def test_a_stopped_thief_tries_smaller_amounts_and_no_mule_moves(population: Population) -> None:
    tries, taken_minor, _ = theft(population, Stopping(Actor.THIEF, Result.STOPPED))
    assert (tries.typology.tolist(), taken_minor) == ([Typology.TAKE_OVER] * (1 + RETRIES_MAX), 0)
    assert (np.diff(tries.amounts_minor) < 0).all()
    assert len(theft(population, Stopping(Actor.THIEF, Result.EXPOSED))[0].typology) == 1


def test_money_counts_once_however_often_it_hops(population: Population) -> None:
    payments, taken_minor, stuck_minor = theft(population, None)
    assert 4_000_000 < taken_minor <= 5_000_000 < payments.amounts_minor.sum()
    assert stuck_minor == 0
    _, taken_minor, stuck_minor = theft(population, Stopping(Actor.MULE, Result.EXPOSED))
    assert stuck_minor == taken_minor > 0


@pytest.mark.parametrize("rail", RAILS)
def test_money_that_leaves_through_a_partner_is_never_recovered(population: Population, rail: int) -> None:
    payments, taken_minor, stuck_minor = theft(population, Stopping(Actor.MULE, Result.EXPOSED), rail)
    assert set(zip(payments.kinds, payments.payees, strict=True)) == {(rail, population.partner(rail))}
    assert (taken_minor > 4_000_000, stuck_minor) == (True, 0)


def test_honest_customers_use_every_rail(population: Population) -> None:
    history = joined(list(SimulationRun(population, population.events(), []).parts()))
    assert set(RAILS) < set(history.kinds.tolist())


@pytest.mark.parametrize(
    ("rail", "destination", "days", "amount_minor", "is_known"),
    [
        (BANK, 7, 8, 100_000, True), (BANK, 7, 8, 100_100, False), (BANK, 7, 6, 50_000, False),
        (BANK, 8, 8, 50_000, False), (AIRTIME, 7, 8, 50_000, False), (AIRTIME, 0, 0, 90_000, True),
    ],
)  # fmt: skip
def test_a_destination_is_known_as_on_a_node(
    population: Population, rail: int, destination: int, days: int, amount_minor: int, is_known: bool
) -> None:
    """tests/service/payments/test_destinations.py has the node's side of these cases."""
    columns, bands = ledger.accounts_of(population), ledger.tariff_bands()
    columns[PAYER, f.C_POSTED] = 1_000_000
    ledger.post(columns, bands, np.array([NOW_NS, PAYER, population.partner(BANK), BANK, 0, 50_000, 0, 0, 7, 0]))
    at_ns, partner = NOW_NS + days * DAY_NS, population.partner(rail)
    event = np.array([at_ns, PAYER, partner, rail, 0, amount_minor, 0, 0, destination, 0])
    payment = event.copy()
    assert ledger.prepare(columns, bands, event, payment, np.zeros(f.FEATURE_COUNT, np.float32))
    assert payment[IS_KNOWN] == is_known
