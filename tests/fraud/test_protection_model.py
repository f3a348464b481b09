"""The protection model with the default controls: its result, its published figures and its training."""

import json
from dataclasses import replace

import numpy as np
import pytest
from click.testing import CliRunner

from cluster.cli import main
from fraud.card import card_text
from fraud.model import CARD_TEXT, FIRST, PROTECTION, SHIPPED, load_model
from fraud.recovery import training
from fraud.recovery.behaviour import SCAM, TACTICS, TAKEOVER
from fraud.recovery.command import headline
from fraud.recovery.defences import protected
from fraud.recovery.measure import BASELINE, RecoveryTrial, summarise
from fraud.simulate import simulate
from fraud.slots import Slots
from node.ledger.features import SECOND_FEATURE_COUNT
from node.ledger.fraud_costs import Costs
from node.ledger.statuses import PaymentKind
from node.protection import PROTECTION_MODEL_VERSION, add_reporters
from node.protection_settings import Protection


@pytest.fixture(scope="module")
def model():
    return load_model(PROTECTION)


@pytest.fixture(scope="module")
def standard():
    return load_model(SHIPPED)


@pytest.mark.long
@pytest.mark.unhurried
def test_the_required_targets_hold_in_a_tuning_population(model, monkeypatch):
    """This guards against regressions, with two of the tactics. One population proves no target."""
    monkeypatch.setattr("fraud.recovery.measure.TACTICS", {name: TACTICS[name] for name in ("direct", "small")})
    old = headline(json.loads(BASELINE.read_bytes()))
    new = headline(summarise([RecoveryTrial(10_000, 101).run(protected(model, Protection()))]))
    assert new[TAKEOVER] <= old[TAKEOVER] / 4
    assert new[SCAM] <= old[SCAM] / 2
    assert new["interrupted_share"] <= 0.02
    assert new["delayed_money_share"] <= 0.01


def test_the_card_is_current_and_its_auprc_is_not_lower_on_the_same_days(model, standard):
    assert card_text(model.card) == (PROTECTION / CARD_TEXT).read_text(encoding="utf-8")
    assert (model.costs, model.stakes, model.fraud_share) == (training.COSTS, training.STAKES, training.FRAUD_SHARE)
    new, old = model.card["report"], standard.card["report"]
    assert (new["payments"], new["frauds"]) == (old["payments"], old["frauds"])
    assert new["auprc"] >= old["auprc"]


def test_nodes_know_this_models_version(model):
    assert model.version == PROTECTION_MODEL_VERSION


def test_the_costs_have_the_default_amounts_which_a_thresholds_document_scales(model):
    assert all(getattr(model.costs, one) == getattr(Costs(), one) for one in Costs.__slots__ if one.endswith("_minor"))


@pytest.mark.parametrize("kind", [PaymentKind.SEND_MONEY, PaymentKind.SEND_TO_WALLET])
def test_a_report_raises_the_score_of_payments_to_its_recipient(model, kind):
    history = simulate(400, 20, 8)
    rows = history.features[history.kinds == kind]
    before = model.probabilities(rows)
    add_reporters(rows.T, kind, 1)
    assert np.median(model.probabilities(rows) / before) > 2


def test_a_node_of_release_0_3_is_scored_by_the_model_of_that_release(model, standard):
    rows = np.zeros((1, SECOND_FEATURE_COUNT), np.float32)
    assert Slots(model, standard, load_model(FIRST)).model_for(rows) is standard


def test_the_command_trains_a_model_that_loads(tmp_path, monkeypatch):
    monkeypatch.setattr(training, "POPULATIONS", 4)
    monkeypatch.setattr(training, "BUDGET", replace(training.BUDGET, trees_max=10))
    command = ["fraud", "train", "--protection", "--customers", "800", "--days", "20", "--output", str(tmp_path)]
    assert CliRunner().invoke(main, [*command, "--trials", "1"]).exit_code == 2
    assert CliRunner().invoke(main, command).exit_code == 0
    assert load_model(tmp_path).costs == training.COSTS
