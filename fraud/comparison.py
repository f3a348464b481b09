"""Compares the CatBoost model with baseline models on the same held-out days, for `kibubu fraud evaluate`.

Simulated data contains far more fraud than real data. Measures that depend on prevalence are therefore also given for
one fraud in 1,000, 10,000 and 100,000 payments. For these, frauds get a lower weight, and the probabilities are shifted
to the new prior as an operator would shift them.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict, dataclass
from typing import Any

import numpy as np
import numpy.typing as npt

from fraud.baselines import BASELINES
from fraud.evaluate import at_alert_rate, average_precision, calibration_error, fit_platt, logit, platt, victims_saved
from fraud.fitting import Budget, probabilities
from fraud.holdout import ALERT_RATES, PREVALENCES, report
from fraud.simulate import SimulatedHistory, Typology
from fraud.train import HONEST_ROWS_MAX, Split, learn
from node.ledger.fraud_costs import Costs

ALERTS_FOR_TYPOLOGIES = 0.005
Floats = npt.NDArray[np.float64]
Echo = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class Compared:
    labels: npt.NDArray[np.int8]  # the labels of the held-out days
    scores: dict[str, Floats]  # each model's calibrated scores on the held-out days
    measures: dict[str, dict[str, Any]]  # by model
    typologies: dict[str, dict[str, float]]  # by kind of fraud: rows, recall, and recall when left out of training
    decided: dict[str, Any]  # what CatBoost would have stopped at the default costs (fraud/holdout.py)


def compare(
    history: SimulatedHistory, seed: int, budget: Budget, echo: Echo, *, leave_one_out: bool = True
) -> Compared:
    """Train, calibrate and measure every model. Raises DataError if one of the three periods contains no fraud."""
    split = Split(history)
    scores: dict[str, Floats] = {}
    for name, train in BASELINES.items():
        chosen = _sample(history, split.earlier, seed)
        score = train(history.features[chosen], history.fraud[chosen], seed)
        scores[name] = _calibrated(score(history.features), history, split, log_odds=name != "rules alone")
        echo(f"{name}: trained")
    fitted = learn(history, split.earlier, seed, budget, echo)
    scores["CatBoost"] = _calibrated(probabilities(fitted.classifier, history.features), history, split)
    later = split.later
    # a mule's transfer moves money that was counted when it left the victim
    once = later & (history.typology != Typology.MULE)
    measures = {name: _measures(history, values, once) for name, values in scores.items()}
    typologies = _typologies(history, scores["CatBoost"], later)
    if leave_one_out:
        _leave_one_out(history, split, seed, budget, typologies, echo)
    on_later_days = {name: values[once] for name, values in scores.items()}
    log_odds, share = logit(scores["CatBoost"][later]), float(history.fraud[split.middle].mean())
    decided = report(history.only(later), log_odds, share, share, Costs())
    return Compared(history.fraud[once], on_later_days, measures, typologies, decided)


def _sample(history: SimulatedHistory, where: npt.NDArray[np.bool_], seed: int) -> npt.NDArray[np.int64]:
    honest = int((where & (history.fraud == 0)).sum())
    drawn = np.random.default_rng(seed).random(len(where)) < HONEST_ROWS_MAX / max(1, honest)
    return np.flatnonzero(where & (drawn | (history.fraud == 1)))


def _calibrated(values: Floats, history: SimulatedHistory, split: Split, *, log_odds: bool = True) -> Floats:
    p = np.clip(values, 1e-12, 1 - 1e-12)
    raw = np.log(p) - np.log1p(-p) if log_odds else values
    slope, shift = fit_platt(raw[split.middle], history.fraud[split.middle])
    return platt(raw, slope, shift)


def _measures(history: SimulatedHistory, scores: Floats, later: npt.NDArray[np.bool_]) -> dict[str, Any]:
    labels, amounts, p = history.fraud[later], history.amounts_minor[later], scores[later]
    held = p >= np.quantile(p, 1 - ALERTS_FOR_TYPOLOGIES)
    return {
        "auprc": average_precision(labels, p),
        "alerts": [asdict(at_alert_rate(labels, p, amounts, rate)) for rate in ALERT_RATES],
        "by_expected_loss": asdict(at_alert_rate(labels, p * amounts, amounts, ALERT_RATES[0])),
        "calibration_error": calibration_error(labels, p),
        "victims": victims_saved(history.cases[later], labels, held),
        "at_prevalence": [at_prevalence(labels, p, prevalence) for prevalence in PREVALENCES],
    }


def at_prevalence(labels: npt.NDArray[Any], p: Floats, prevalence: float) -> dict[str, float]:
    """Return the AUPRC and calibration error that would result if fraud had this prevalence and nothing else
    changed.
    """
    share = float(labels.mean())
    weight = prevalence * (1 - share) / (share * (1 - prevalence))
    weights = np.where(labels == 1, weight, 1.0)
    odds = p / np.maximum(1 - p, 1e-12) * weight
    shifted = odds / (1 + odds)
    order = np.argsort(shifted, kind="stable")
    gap = 0.0
    for part in np.array_split(order, 20):
        gap += abs(float(np.sum(weights[part] * (shifted[part] - labels[part]))))
    return {
        "prevalence": prevalence,
        "auprc": average_precision(labels, p, weights),
        "calibration_error": gap / float(weights.sum()),
    }


def _typologies(history: SimulatedHistory, scores: Floats, later: npt.NDArray[np.bool_]) -> dict[str, dict[str, float]]:
    threshold = np.quantile(scores[later], 1 - ALERTS_FOR_TYPOLOGIES)
    found: dict[str, dict[str, float]] = {}
    for kind in Typology:
        rows = later & (history.typology == kind)
        if kind and rows.any():
            found[kind.name.lower()] = {"rows": int(rows.sum()), "recall": float((scores[rows] >= threshold).mean())}
    return found


def _leave_one_out(
    history: SimulatedHistory,
    split: Split,
    seed: int,
    budget: Budget,
    typologies: dict[str, dict[str, float]],
    echo: Echo,
) -> None:
    """For each kind of fraud, train without that kind and add the recall on it to `typologies`."""
    for name, row in typologies.items():
        kind = Typology[name.upper()]
        fitted = learn(history, split.earlier & (history.typology != kind), seed, budget, lambda _: None)
        scores = probabilities(fitted.classifier, history.features)
        threshold = np.quantile(scores[split.later], 1 - ALERTS_FOR_TYPOLOGIES)
        rows = split.later & (history.typology == kind)
        row["recall_unseen"] = float((scores[rows] >= threshold).mean())
        echo(f"without {name.replace('_', ' ')}: recall {row['recall_unseen']:.3f} against {row['recall']:.3f}")
