"""The report counts money once, honest people by the head, and a sample as what it stands for."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import numpy as np
import pytest

from fraud.evaluate import fit_platt
from fraud.friction import EVERYBODY
from fraud.holdout import report
from fraud.simulate import SimulatedHistory, Typology
from node.ledger.fraud_costs import Costs


def of(history: SimulatedHistory, log_odds: np.ndarray) -> dict[str, Any]:
    return report(history, log_odds, 0.01, 0.01, Costs())


def test_stopping_mules_alone_saves_no_victim(history: SimulatedHistory) -> None:
    figures = of(history, np.where(history.typology == Typology.MULE, 20.0, -20.0))
    assert (figures["value_met_share"], figures["value_met_by_typology"]["mule"]) == (0.0, 1.0)
    assert figures["auprc"] == pytest.approx(figures["fraud_share"])


def test_a_customer_who_is_met_often_counts_once(history: SimulatedHistory) -> None:
    busiest = np.bincount(history.payers)[:2_500].argmax()
    group = of(history, np.where(history.payers == busiest, 20.0, -20.0))["honest_by_group"][EVERYBODY]
    assert group["payers_met_share"] == 1 / group["payers"]


def test_a_row_of_weight_three_is_three_rows(history: SimulatedHistory) -> None:
    log_odds = np.random.default_rng(1).normal(-6 + 4 * history.fraud, 2)
    weights = 3.0 - 2 * history.fraud
    rows = np.repeat(np.arange(len(weights)), weights.astype(int))
    sample, whole = of(replace(history, weights=weights), log_odds), of(history.only(rows), log_odds[rows])
    for name in ("payments", "fraud_share", "auprc", "honest_held_share"):
        assert sample[name] == pytest.approx(whole[name]), name
    assert sample["at_alert_rates"][1] == pytest.approx(whole["at_alert_rates"][1], rel=0.02)
    assert fit_platt(log_odds, history.fraud, weights) == pytest.approx(fit_platt(log_odds[rows], history.fraud[rows]))
    assert sample["honest_by_group"] == {}
