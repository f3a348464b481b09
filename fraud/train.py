"""Implements `kibubu fraud train`: trains on the earlier days, calibrates on the next, and evaluates on the last.

The split is by time, so the model is never trained on data later than the data that it is evaluated on.
"""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt

from fraud import DataError, LeakError, drift
from fraud.card import Card, write_card
from fraud.evaluate import fit_platt, leak_message, leaky_features, platt, prior_shift
from fraud.fitting import Budget, Echo, Fitted, file_of, fit
from fraud.holdout import report
from fraud.model import MODEL_FILE, sha256_of
from fraud.model_file import read_trees
from fraud.simulate import SimulatedHistory
from fraud.stakes import PLAIN, Stakes
from node.ledger import features
from node.ledger.fraud_costs import Costs

BUDGET = Budget(trees_max=700, seeds=1, settings=((6, 0.11, 6.0, 0.7),))
# Where warm-up, training and calibration end, as shares of the time.
WARM_UP, TRAINED, CALIBRATED = 0.1, 0.65, 0.75
HONEST_ROWS_MAX = 300_000
SIZE_RANGE = (0.5, 30.0)  # as multiples of the median amount
HARM_SIZE_RANGE = (1.0, 10.0)  # amounts matter less if every fraud also does a fixed harm
GOLDEN_ROWS = 24
MONOTONE_FEATURES = ("payee_is_new", "drained_share_1h", "new_payees_1d")  # risk may only rise with these


class Split:
    """Masks that split a history into training (`earlier`), calibration (`middle`) and evaluation (`later`) periods.

    The boundaries are shares of the time span or, with `by_payments`, of the number of payments, which suits a growing
    operator.
    """

    def __init__(self, history: SimulatedHistory, *, by_payments: bool = False) -> None:
        times_ns = history.times_ns
        if by_payments:
            times_ns = np.searchsorted(times_ns, times_ns)  # payments with the same time stay in one period
        first, last = int(times_ns[0]), int(times_ns[-1])
        share = (times_ns - first) / max(1, last - first)
        self.earlier = (share >= WARM_UP) & (share < TRAINED)
        self.middle = (share >= TRAINED) & (share < CALIBRATED)
        self.later = share >= CALIBRATED
        for name, part in (("training", self.earlier), ("calibration", self.middle), ("report", self.later)):
            if not history.fraud[part].any():
                raise DataError(f"the {name} days hold no fraud; more customers or days are needed")


def train(
    history: SimulatedHistory,
    source: dict[str, Any],
    seed: int,
    output: Path,
    budget: Budget,
    echo: Echo,
    *,
    allow_leaky: bool = False,
    by_payments: bool = False,
    fraud_share: float = 0.0,
    stakes: Stakes = PLAIN,
    fitted: Fitted | None = None,
    costs: Costs | None = None,
) -> Card:
    """Train a model, write model.cbm, card.json, metrics.json and CARD.md to `output`, and return the card.

    `fraud_share` is the fraud rate that the probabilities are calibrated for; 0 means the history's own.
    Raises DataError or LeakError, in which case nothing is written. A model that is already `fitted` is only
    calibrated and evaluated.
    """
    split, costs = Split(history, by_payments=by_payments), costs or Costs()
    labels, weights = history.fraud[split.earlier], history.row_weights[split.earlier]
    leaks = leaky_features(history.features[split.earlier], labels, features.FEATURE_NAMES, weights)
    if leaks and not allow_leaky:
        raise LeakError(f"{leak_message(leaks)}; --allow-leaky trains anyway")
    size_range = HARM_SIZE_RANGE if stakes.harm_minor else SIZE_RANGE
    fitted = fitted or learn(history, split.earlier, seed, budget, echo, size_range)
    content = file_of(fitted.classifier)
    raw = read_trees(content).raw(history.features)
    slope, shift = fit_platt(raw[split.middle], history.fraud[split.middle], history.row_weights[split.middle])
    own_share = _fraud_share(history, split.middle)
    fraud_share = fraud_share or own_share
    log_odds = slope * raw[split.later] + shift
    later = report(history.only(split.later), log_odds, own_share, fraud_share, costs, stakes)
    shift += prior_shift(own_share, fraud_share)
    probabilities = platt(raw, slope, shift).astype(np.float32)
    scored = np.column_stack([history.features[split.earlier], probabilities[split.earlier]])
    output.mkdir(parents=True, exist_ok=True)
    (output / MODEL_FILE).write_bytes(content)
    card: Card = {
        "feature_schema": features.FEATURE_SCHEMA,
        "feature_names": list(features.FEATURE_NAMES),
        "platt": [slope, shift],
        "fraud_share": fraud_share,
        "costs": asdict(costs),
        **stakes._asdict(),
        "data": {
            **source,
            "payments": len(raw),
            "fraud_share_in_training": _fraud_share(history, split.earlier),
            "leaky_features": dict(leaks),
        },
        "training": {
            **fitted.card_fields(seed),
            "l2": fitted.l2,
            "features_a_tree": fitted.share,
            "settings_tried": fitted.tried,
            "monotone": list(MONOTONE_FEATURES) if budget.is_monotone else [],
        },
        "report": later,
        "golden": _golden(history, raw),
        "drift": drift.reference(scored, [*features.FEATURE_NAMES, "score"]),
        "model_sha256": sha256_of(output / MODEL_FILE),
    }
    write_card(card, output)
    return card


def _fraud_share(history: SimulatedHistory, where: npt.NDArray[np.bool_]) -> float:
    return float(np.average(history.fraud[where], weights=history.row_weights[where]))


def learn(
    history: SimulatedHistory,
    where: npt.NDArray[np.bool_],
    seed: int,
    budget: Budget,
    echo: Echo,
    size_range: tuple[float, float] = SIZE_RANGE,
) -> Fitted:
    """Train CatBoost on the rows in the mask `where`.

    Larger payments weigh more in both classes, because decisions are about money; this does not bias the probabilities.
    Beyond HONEST_ROWS_MAX, honest rows are sampled, small payments most sparsely.
    """
    fraud = history.fraud
    honest = where & (fraud == 0)
    sizes = np.clip(history.amounts_minor / max(1.0, float(np.median(history.amounts_minor[where]))), *size_range)
    kept = np.ones(len(fraud))
    if honest.sum() > HONEST_ROWS_MAX:
        kept[honest] = np.minimum(1.0, sizes[honest] * HONEST_ROWS_MAX / sizes[honest].sum())
    chosen = np.flatnonzero(where & (np.random.default_rng(seed).random(len(fraud)) < kept))
    weights = (history.row_weights * np.sqrt(sizes) / kept)[chosen]
    monotone = [1 if name in MONOTONE_FEATURES else 0 for name in features.FEATURE_NAMES]
    rows, times_ns = history.features[chosen], history.times_ns[chosen]
    return fit(rows, fraud[chosen], weights, times_ns, features.FEATURE_NAMES, seed, budget, echo, monotone)


def last_line(report_: Card) -> str:
    low, high = report_["at_alert_rates"]
    return (
        f"AUPRC {report_['auprc']:.4f} at prevalence {report_['fraud_share']:.6f} ({report_['frauds']:,} of "
        f"{report_['payments']:,}), recall {low['recall']:.4f} at 0.1 % and {high['recall']:.4f} at 0.5 % alerts"
    )


def _golden(history: SimulatedHistory, raw: npt.NDArray[np.float64]) -> Card:
    """Return test rows from across the range of scores, with their scores.

    `load_model` checks that they still match.
    """
    order = np.argsort(raw, kind="stable")
    chosen = order[np.linspace(0, len(order) - 1, GOLDEN_ROWS).astype(np.int64)]
    return {"rows": [row.tolist() for row in history.features[chosen]], "raw": raw[chosen].tolist()}
