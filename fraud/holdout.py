"""Reports what a model would have decided on held-out days, and compares step-up challenge settings on them.

A setting is judged by what it costs honest customers, victims and the operator.

The payments are replayed unchanged. fraud/trial.py simulates fraudsters who react to decisions.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any

import numpy as np
import numpy.typing as npt

from fraud import evaluate, friction
from fraud.evaluate import Floats, platt, prior_shift, victims_saved
from fraud.friction import Mask
from fraud.simulate import DAY_NS, SimulatedHistory, Typology
from fraud.stakes import PLAIN, Stakes
from node.ledger.columns import AccountKind
from node.ledger.fraud_costs import Costs, challenges, decisions
from node.ledger.statuses import FraudDecision

ALERT_RATES = (0.001, 0.005)
PREVALENCES = (1e-3, 1e-4, 1e-5)
FRICTIONS_MINOR = (1_000.0, 3_000.0, 10_000.0, 20_000.0)
BANDS_FROM = (0.001, 0.005, 0.02, 0.05)
NOBODY = 1.0
BANDS_HEADER = (
    "friction", "challenged from", "honest challenged", "honest held", "honest refused", "victims flagged",
    "victims challenged", "value flagged", "cost per payment",
)  # fmt: skip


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
    alerts = [evaluate.at_alert_rate(*ranked, later.amounts_minor[once], rate, weights[once]) for rate in ALERT_RATES]
    is_sample = (weights[honest] != 1).any()
    return {
        "payments": round(weights[once].sum()),
        "frauds": int(stolen.sum()),
        "fraud_share": _share(stolen, once, weights),
        "auprc": evaluate.average_precision(*ranked, weights[once]),
        "at_alert_rates": [asdict(one) for one in alerts],
        "calibration_error": evaluate.calibration_error(later.fraud, platt(log_odds, 1.0, 0.0), weights=weights),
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
        "honest_by_group": {} if is_sample else friction.by_group(later, honest, held, challenged, days),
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


@dataclass(frozen=True, slots=True)
class Band:
    """What one step-up challenge setting costs honest customers, victims and the operator on held-out days.

    The effect of a challenge cannot be learned from data in which nobody was challenged. It is an assumption in the
    costs: the share `challenge_leaks_share` of frauds succeeds despite the challenge. Everything else is counted. The
    model decides each row as a node would.
    """

    costs: Costs
    honest_challenged: float  # this and the next two are shares of the honest payments
    honest_held: float
    honest_refused: float
    victims_met: float  # share of the incidents whose first payment is challenged, held or refused
    victims_challenged: float  # share of the incidents whose first payment is challenged
    value_met: float  # share of the stolen money that is challenged, held or refused
    cost_minor: float  # the expected cost per payment


def band(
    p: npt.NDArray[np.float64], amounts_minor: npt.NDArray[np.int64], fraud: npt.NDArray[np.int8],
    cases: npt.NDArray[Any], costs: Costs, stakes_minor: npt.NDArray[Any] | None = None,
) -> Band:  # fmt: skip
    stakes_minor = amounts_minor if stakes_minor is None else stakes_minor
    decided = decisions(p, stakes_minor, costs)
    challenged = challenges(p, stakes_minor, costs)
    decided[challenged] = FraudDecision.CHALLENGE
    honest, met = fraud == 0, decided != FraudDecision.ALLOW
    stolen = np.where(honest, 0, amounts_minor).astype(np.float64)
    leaks = {
        FraudDecision.ALLOW: (1.0, 0.0),
        FraudDecision.CHALLENGE: (costs.challenge_leaks_share, costs.challenge_friction_minor),
        FraudDecision.HOLD: (costs.hold_leaks_share, costs.wrong_hold_minor),
        FraudDecision.REFUSE: (0.0, costs.wrong_refusal_minor),
    }
    cost = sum(
        float(stolen[decided == one].sum()) * costs.loss_share * share + int((honest & (decided == one)).sum()) * wrong
        for one, (share, wrong) in leaks.items()
    )
    return Band(
        costs,
        float((decided[honest] == FraudDecision.CHALLENGE).mean()),
        float((decided[honest] == FraudDecision.HOLD).mean()),
        float((decided[honest] == FraudDecision.REFUSE).mean()),
        victims_saved(cases, fraud, met)["at_first"],
        victims_saved(cases, fraud, challenged)["at_first"],
        float(stolen[met].sum() / max(1.0, stolen.sum())),
        cost / len(p),
    )


def bands(
    p: npt.NDArray[np.float64], amounts_minor: npt.NDArray[np.int64], fraud: npt.NDArray[np.int8],
    cases: npt.NDArray[Any], costs: Costs, stakes_minor: npt.NDArray[Any] | None = None,
) -> list[Band]:  # fmt: skip
    """Evaluate no challenges at all, then the settings in `costs`, then a grid of other settings."""
    tried = [replace(costs, challenge_from=NOBODY), costs]
    tried += [
        replace(costs, challenge_friction_minor=friction, challenge_from=least)
        for friction in FRICTIONS_MINOR
        for least in BANDS_FROM
    ]
    return [band(p, amounts_minor, fraud, cases, one, stakes_minor) for one in tried]


def rows_of_bands(found: Sequence[Band]) -> list[list[str]]:
    """Format the results as a table, header first, with money in major units."""
    rows = [list(BANDS_HEADER)]
    for number, one in enumerate(found):
        is_off, name = one.costs.challenge_from >= NOBODY, ("*" if number == 1 else "")
        rows.append([
            "-" if is_off else f"{one.costs.challenge_friction_minor / 100:g}{name}",
            "nobody" if is_off else f"{one.costs.challenge_from:g}",
            *(f"{share:.3%}" for share in (one.honest_challenged, one.honest_held, one.honest_refused)),
            *(f"{share:.1%}" for share in (one.victims_met, one.victims_challenged, one.value_met)),
            f"{one.cost_minor / 100:.3f}",
        ])  # fmt: skip
    return rows
