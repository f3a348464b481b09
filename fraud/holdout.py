"""Reports what a model would have decided on held-out days.

The payments are replayed unchanged. fraud/trial.py simulates fraudsters who react to decisions.
"""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

import numpy as np

from fraud import friction
from fraud.evaluate import (
    Floats,
    at_alert_rate,
    average_precision,
    calibration_error,
    platt,
    prior_shift,
    victims_saved,
)
from fraud.friction import Mask
from fraud.simulate import DAY_NS, SimulatedHistory, Typology
from fraud.stakes import PLAIN, Stakes
from node.ledger.columns import AccountKind
from node.ledger.fraud_costs import Costs, challenges, decisions
from node.ledger.statuses import FraudDecision

ALERT_RATES = (0.001, 0.005)
PREVALENCES = (1e-3, 1e-4, 1e-5)


def report(
    later: SimulatedHistory,
    log_odds: Floats,
    own_share: float,
    fraud_share: float,
    costs: Costs,
    stakes: Stakes = PLAIN,
) -> dict[str, Any]:
    """Return the model's measures on the held-out payments.

    `log_odds` are calibrated for the fraud rate `own_share`, and decisions assume the rate `fraud_share`. Mules' onward
    transfers are left out of the fraud totals, because that money was counted when it left the victim.
    """
    scores = platt(log_odds, 1.0, prior_shift(own_share, fraud_share))
    stakes_minor = stakes.of(later.features).astype(np.float64)
    held, challenged = _stops(later, scores, stakes_minor, costs)
    met, weights, honest = held | challenged, later.row_weights, later.fraud == 0
    refused = held & (decisions(scores, stakes_minor, costs) == FraudDecision.REFUSE)
    once = later.typology != Typology.MULE
    stolen, money = once & ~honest, weights * later.amounts_minor
    ranked = later.fraud[once], scores[once]
    kinds = {kind.name.lower(): rows for kind in Typology if kind and (rows := later.typology == kind).any()}
    days = min(friction.MONTH_DAYS, float(later.times_ns[-1] - later.times_ns[0] + 1) / DAY_NS)
    return {
        "payments": round(weights[once].sum()),
        "frauds": int(stolen.sum()),
        "fraud_share": _share(stolen, once, weights),
        "auprc": average_precision(*ranked, weights[once]),
        "at_alert_rates": [
            asdict(at_alert_rate(*ranked, later.amounts_minor[once], rate, weights[once])) for rate in ALERT_RATES
        ],
        "calibration_error": calibration_error(later.fraud, platt(log_odds, 1.0, 0.0), weights=weights),
        "honest_held_share": _share(held, honest, weights),
        "honest_refused_share": _share(refused, honest, weights),
        "honest_challenged_share": _share(challenged, honest, weights),
        "recall_at_hold": _share(held, stolen, weights),
        "value_saved_share": _share(held, stolen, money),
        "value_met_share": _share(met, stolen, money),
        "victims": victims_saved(later.cases, stolen, met),
        "frauds_by_typology": {name: int(rows.sum()) for name, rows in kinds.items()},
        "recall_by_typology": {name: _share(held, rows, weights) for name, rows in kinds.items()},
        "value_met_by_typology": {name: _share(met, rows, money) for name, rows in kinds.items()},
        "days": days,
        # A sample of payments cannot show how many customers were affected.
        "honest_by_group": friction.by_group(later, honest, held, challenged, days)
        if (weights[honest] == 1).all()
        else {},
        "at_fraud_shares": [_at_share(later, log_odds, own_share, share, stakes_minor, costs) for share in PREVALENCES],
    }


def _share(part: Mask, whole: Mask, weights: Floats) -> float:
    return float(weights[part & whole].sum() / weights[whole].sum()) if whole.any() else 0.0


def _stops(later: SimulatedHistory, scores: Floats, stakes_minor: Floats, costs: Costs) -> tuple[Mask, Mask]:
    """Return two masks: the payments that are held or refused, and those that are challenged.

    Only customers are challenged, and payments by agents are never stopped.
    """
    kinds = friction.feature(later, "payer_kind")
    challenged = challenges(scores, stakes_minor, costs) & (kinds == AccountKind.CUSTOMER)
    held = decisions(scores, stakes_minor, costs) != FraudDecision.ALLOW
    return held & ~challenged & (kinds != AccountKind.AGENT), challenged


def _at_share(
    later: SimulatedHistory, log_odds: Floats, own_share: float, share: float, stakes_minor: Floats, costs: Costs
) -> dict[str, float]:
    met = np.logical_or(*_stops(later, platt(log_odds, 1.0, prior_shift(own_share, share)), stakes_minor, costs))
    honest, weights = later.fraud == 0, later.row_weights
    wrong, right = _share(met, honest, weights), _share(met, ~honest, weights)
    return {
        "fraud_share": share,
        "honest_met_share": wrong,
        "value_met_share": _share(met, ~honest & (later.typology != Typology.MULE), weights * later.amounts_minor),
        "precision": right * share / (right * share + wrong * (1 - share)) if right else 0.0,
    }
