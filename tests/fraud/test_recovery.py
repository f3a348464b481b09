"""The recovery trial accounts for all stolen money, and its people react to whatever the defences do."""

from __future__ import annotations

import json
from collections import Counter
from copy import copy
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from click.testing import CliRunner

from cluster.cli import main
from fraud.model import SHIPPED, load_model
from fraud.recovery.behaviour import CRIMES, TACTICS, TAKEOVER
from fraud.recovery.command import tables_of, target_table
from fraud.recovery.defences import Complaint, Defences, protected
from fraud.recovery.measure import (
    BASELINE,
    BEHAVIOUR,
    SEEDS,
    HonestMonth,
    RecoveryTrial,
    SeedResult,
    released,
    summarise,
)
from fraud.recovery.thieves import ThievesMonth, Way
from fraud.simulate.check import ASSUMED
from fraud.simulate.ledger import WATCH
from fraud.simulate.population import AMOUNT, BANK, BILL, DAY_NS, HOUR_NS, KIND, SEND, TILL, WALLET
from node.ledger import fraud_stops
from node.ledger.features import FEATURE_NAMES
from node.ledger.statuses import FraudDecision
from node.ledger.usage import SIM_SHIFT, TIER
from node.protection import Obstacles, Reach
from node.protection_settings import Protection
from node.service.fraud.rules import FraudRules

EXITS = ("agents", "airtime", "banks", "wallets", "savings", "overdraft")
NEVER_NS = 1 << 62


@pytest.fixture(scope="module")
def model():
    return load_model(SHIPPED)


@pytest.fixture(scope="module")
def trial():
    return RecoveryTrial(400, 1)


def only(model, rule=lambda _: Obstacles(), reach=None):
    """Return defences with one rule, one response to reports, and no model."""

    class OneRule(Defences):
        def obstacles(self, columns, payment, row):
            return rule(payment)

        def report(self, complaint):
            return reach or Reach()

    return lambda stage: OneRule(stage.proofs, model, model.costs, ASSUMED, NEVER_NS)


def total(trial, defend, tactic="direct", **changes):
    changed = copy(trial)
    changed.behaviour = replace(BEHAVIOUR, **changes)
    return sum(changed.attack(defend, tactic)[0].values(), Counter())


@pytest.mark.parametrize("tactic", TACTICS)
def test_all_stolen_money_ends_in_one_place(trial, model, tactic):
    ends = total(trial, released(model), tactic)
    assert ends["taken"] == sum(ends[name] for name in (*EXITS, "billers", "kept", "returned")) > ends["lost"] > 0


def test_without_defences_every_exit_is_used_and_nothing_returns(trial):
    ends = total(trial, None)
    assert all(ends[name] for name in EXITS)
    assert not ends["returned"]


def test_thieves_split_below_a_threshold(trial, model):
    defend = only(model, lambda one: Obstacles(waits_ns=30 * DAY_NS * int(one[AMOUNT] >= 5_000_00)))
    assert total(trial, defend, "split")["lost"] > 1.5 * total(trial, defend)["lost"]


def test_thieves_choose_an_open_exit(trial, model):
    ends = total(trial, only(model, lambda one: Obstacles(refuses=one[KIND] in (BANK, WALLET))))
    assert ends["banks"] == ends["wallets"] == 0
    assert ends["taken"] > 0.9 * total(trial, only(model))["taken"]


def test_a_delay_helps_only_victims_who_notice_in_time(trial, model):
    defend = only(model, lambda _: Obstacles(waits_ns=DAY_NS), Reach(secures=True, steps=1))
    early, late = (total(trial, defend, notice_factor=factor) for factor in (0.1, 1_000))
    assert early["returned"] > 0.5 * early["taken"]
    assert late["returned"] < 0.1 * late["taken"]


def test_a_review_helps_victims_who_never_notice_but_only_before_the_wait_ends(trial):
    settings = Protection(wait_from_minor=1)
    unreviewed, prompt, late = (
        total(trial, protected(None, settings, reviews_waits=reviews), notice_factor=1_000, analyst_h=analyst_h)
        for reviews, analyst_h in ((False, 1), (True, 1), (True, 10_000))
    )
    assert prompt["lost"] < 0.75 * unreviewed["lost"]
    assert late["lost"] > 0.95 * unreviewed["lost"]


def test_false_reports_cost_only_what_a_report_reaches(trial, model):
    behaviour = replace(BEHAVIOUR, cheats_monthly=0.05, lock_outs_monthly=0.05)
    deaf, eager = (
        HonestMonth(trial.stage, 1, behaviour, only(model, reach=reach)(trial.stage)).measure()
        for reach in (Reach(), Reach(secures=True, steps=2))
    )
    assert not any(deaf.values())
    assert all(eager[name] for name in ("false_holds", "lock_outs", "cheated_money_share", "interrupted_share"))


@pytest.mark.parametrize("kind", [SEND, TILL, BILL, BANK])
def test_an_honest_wait_counts_at_every_kind_of_payee(trial, model, kind):
    defend = only(model, lambda payment: Obstacles(waits_ns=int(payment[KIND] == kind)))
    month = HonestMonth(trial.stage, 1, BEHAVIOUR, defend(trial.stage))
    month.columns[:, WATCH] = 1
    assert month.measure()["delayed_money_share"] > 0


def test_honest_sim_swaps_meet_the_cool_down_only_if_recorded(trial, model):
    missed, recorded = (
        HonestMonth(
            trial.stage, 1, replace(BEHAVIOUR, swaps_monthly=1, swap_recorded_share=share), released(model)(trial.stage)
        ).measure()["refusals"]
        for share in (0, 1)
    )
    assert recorded > missed + 20


@pytest.mark.parametrize(("hours", "amount_minor"), [(23, 999_00), (23, 1_000_00), (24, 1_000_00)])
def test_the_sim_swap_rule_is_the_nodes(trial, model, hours, amount_minor):
    month = ThievesMonth(trial.stage, 1, BEHAVIOUR, released(model)(trial.stage))
    month.now_ns = month.from_ns
    next(month.swap_sim(1, 0))
    month.now_ns += hours * HOUR_NS
    decision, _ = FraudRules().decide(
        FraudDecision.ALLOW, amount_minor=amount_minor, created_ns=0, pin_set_ns=0, listed=(), now_ns=month.now_ns,
        sim_swapped_ns=month.from_ns,
    )  # fmt: skip
    assert month.foresee(1, Way(2), amount_minor).refuses == (decision is FraudDecision.REFUSE)


def test_the_best_tactic_is_chosen_over_all_populations():
    def totals(lost):
        return {name: Counter(taken=100, lost=lost, victims=1) for name in CRIMES}

    results = [SeedResult(0, totals(100), {"a": totals(a), "b": totals(b)}, {}) for a, b in ((50, 40), (10, 60))]
    loss = summarise(results)["losses"][TAKEOVER]
    assert (loss["lost_share"], loss["by_seed"]) == (0.5, [0.4, 0.6])


def test_the_population_and_the_thieves_are_those_of_the_baseline(trial, model):
    """If this fails, the recorded baseline may no longer be comparable. Controls must not change these sums."""
    assert [total(trial, released(model), tactic)["lost"] for tactic in TACTICS] == [
        23_460_177,
        45_961_279,
        47_947_779,
        44_816_674,
        44_389_700,
    ]


def test_the_manual_shows_the_recorded_baseline():
    figures = json.loads(BASELINE.read_text(encoding="utf-8"))
    assert tuple(figures["seeds"]) == SEEDS["reporting"]
    page = (Path(__file__).parents[2] / "docs/internals/fraud-trial.md").read_text(encoding="utf-8")
    assert [row for table in tables_of(figures) for row in table if " | ".join(row) not in page] == []


def test_with_every_control_off_the_trial_plays_the_release(trial, model):
    off = Protection(**dict.fromkeys(Protection.__struct_fields__, 0))
    assert trial.attack(protected(model, off), "small") == trial.attack(released(model), "small")


def test_the_controls_get_every_honest_payment_that_they_hinder(trial, model):
    defend = protected(model, Protection(id_check_risk_minor=2_00))  # far below the model's own thresholds
    sifted, whole = (HonestMonth(trial.stage, 1, BEHAVIOUR, defend(trial.stage)) for _ in "ab")
    whole.columns[:, WATCH] = 1
    assert sifted.measure() == whole.measure()


def test_a_report_reaches_later_payments_until_it_is_rejected_and_thieves_cannot_see_it(trial):
    controls, row = protected(None, Protection())(trial.stage), np.zeros(len(FEATURE_NAMES), np.float32)
    columns, now_ns = ThievesMonth(trial.stage, 1, BEHAVIOUR, controls).columns, trial.stage.from_ns
    recipient = trial.stage.population.partner(BANK), 9_999
    payment = np.array([now_ns, 2, recipient[0], BANK, 0, 100_00, 0, 0, recipient[1], 0])
    controls.report(complaint := Complaint(1, now_ns, now_ns, (recipient,), is_by_menu=True))
    assert [controls.obstacles(columns, payment, one).cites_reports for one in (None, row)] == [False, True]
    assert row[FEATURE_NAMES.index("destination_reporters")] == 1
    controls.reject(1, (recipient,), now_ns)
    controls.report(complaint)
    assert controls.obstacles(columns, payment, row) == Obstacles()


@pytest.mark.parametrize(("cooling_days", "stops"), [(3, 0), (0, 1)])
def test_stops_are_counted_as_on_a_node(trial, cooling_days, stops):
    controls, now_ns = protected(None, Protection(cooling_days=cooling_days))(trial.stage), trial.stage.from_ns
    columns = ThievesMonth(trial.stage, 1, BEHAVIOUR, controls).columns
    columns[2, TIER] |= now_ns // 10**9 << SIM_SHIFT
    controls.note_refusal(columns, payment := np.array([now_ns, 2, 3, 1, 0, 50_000_00, 0, 0, 0, 0]))
    assert fraud_stops.stops(columns[2], now_ns) == stops
    controls.note_payment(columns, payment, Obstacles(warns=True))
    assert fraud_stops.stops(columns[2], now_ns) == 2 * stops


def test_targets_for_losses_are_relative_and_those_for_costs_absolute():
    baseline, figures = (json.loads(BASELINE.read_bytes()) for _ in range(2))
    figures["losses"]["takeovers"]["lost_share"] *= 0.26
    figures["losses"]["scams"]["lost_share"] *= 0.24
    assert [row[-1] for row in target_table(figures, baseline)[1:]] == ["missed", "goal met", "met", "missed"]


def test_the_command_varies_each_control_of_an_operators_document(tmp_path, monkeypatch):
    monkeypatch.setattr("fraud.recovery.measure.TACTICS", {"direct": TACTICS["direct"]})
    (path := tmp_path / "protection.toml").write_text('currency = "UGX"\nwait_from_minor = 30_000\ncooling_days = 0')
    command = ["fraud", "trial", "--recovery", "seed", "--customers", "200", "--protection", str(path), "--no-model"]
    figures = json.loads(CliRunner().invoke(main, ["--output", "json", *command, "--ablate"]).stdout)["recovery"]
    assert figures["protection"]["wait_from_minor"] == 1_000_00
    assert figures["variants"]["without waits"][TAKEOVER] > figures["losses"][TAKEOVER]["lost_share"]
    assert "without cooling-off" not in figures["variants"]
    path.write_text('currency = "KES"\nwait_hours = 1')
    assert "unknown field `wait_hours`" in CliRunner().invoke(main, command).output


def test_the_command_reports_losses_and_costs():
    command = ["fraud", "trial", "--recovery", "seed", "--customers", "200"]
    result = CliRunner().invoke(main, command)
    assert "after a SIM swap" in result.output
    assert "cases a day" in result.output
    assert CliRunner().invoke(main, [*command, "--curve"]).exit_code == 2
