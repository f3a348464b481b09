"""Measures a fraud model's quality (AUPRC, recall, money recovered, calibration), and detects label leakage.

A leak is a single feature that identifies fraud. A model trained on it would learn an artefact.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt

LEAK_AUPRC_MAX = 0.9
LEAK_BINS = 512
TIES_MIN = 8  # a value that occurs this often gets its own bin

Floats = npt.NDArray[np.float64]


@dataclass(frozen=True, slots=True)
class AtAlertRate:
    alert_rate: float  # share of payments that raise an alert
    threshold: float
    precision: float
    recall: float
    value_recall: float  # share of the stolen money


def average_precision(
    labels: npt.NDArray[Any], scores: npt.NDArray[Any], weights: npt.NDArray[Any] | None = None
) -> float:
    """Return the area under the precision-recall curve, as the mean precision at the frauds.

    Tied scores form one step.
    """
    weights = np.ones(len(labels)) if weights is None else weights
    positives = float(np.sum(labels * weights))
    if not positives:
        raise ValueError("no fraud in the data: AUPRC is not defined")
    order = np.argsort(-scores, kind="stable")
    sorted_scores = scores[order]
    last_of_tie = np.append(sorted_scores[1:] != sorted_scores[:-1], True)
    found = np.cumsum((labels * weights)[order])[last_of_tie]
    alerts = np.cumsum(weights[order])[last_of_tie]
    return float(np.sum(np.diff(found, prepend=0.0) * found / alerts) / positives)


def calibration_error(
    labels: npt.NDArray[Any], probabilities: npt.NDArray[Any], bins: int = 20, weights: Floats | None = None
) -> float:
    """Return the expected calibration error: the weighted mean of |probability - fraud rate| over equal-sized bins."""
    weights = np.ones(len(labels)) if weights is None else weights
    gaps = ((probabilities - labels) * weights)[np.argsort(probabilities, kind="stable")]
    return sum(abs(float(part.sum())) for part in np.array_split(gaps, bins)) / float(weights.sum())


def at_alert_rate(
    labels: npt.NDArray[Any], scores: npt.NDArray[Any], amounts: npt.NDArray[Any], alert_rate: float,
    weights: Floats | None = None,
) -> AtAlertRate:  # fmt: skip
    """Return precision and recall if the share `alert_rate` of payments with the highest scores raise an alert."""
    weights = np.ones(len(labels)) if weights is None else weights
    order = np.argsort(-scores, kind="stable")
    order = order[: max(1, int(np.cumsum(weights[order]).searchsorted(weights.sum() * alert_rate, side="right")))]
    frauds = labels * weights
    stolen = frauds * amounts
    return AtAlertRate(
        alert_rate=alert_rate,
        threshold=float(scores[order[-1]]),
        precision=float(frauds[order].sum() / weights[order].sum()),
        recall=float(frauds[order].sum() / max(1, frauds.sum())),
        value_recall=float(stolen[order].sum() / stolen.sum()) if stolen.any() else 0.0,
    )


def logit(probabilities: npt.NDArray[Any] | float) -> Any:
    with np.errstate(divide="ignore"):  # 0 and 1 have infinite log-odds
        return np.log(probabilities) - np.log1p(np.negative(probabilities))


def expit(log_odds: Floats) -> Floats:
    probabilities: Floats = 1 / (1 + np.exp(-np.maximum(log_odds, -700.0)))  # the limit prevents an overflow
    return probabilities


def prior_shift(from_share: float, to_share: float) -> float:
    """Return the amount to add to log-odds when the fraud rate changes from `from_share` to `to_share`."""
    return float(logit(to_share) - logit(from_share))


def fit_platt(raw: Floats, labels: npt.NDArray[Any], weights: Floats | float = 1.0) -> tuple[float, float]:
    """Return the slope and shift that calibrate log-odds to the labels (Platt 1999), by damped Newton steps."""
    columns = np.stack([raw, np.ones(len(raw))], axis=1)
    at = np.array([1.0, 0.0])
    loss = _log_loss(columns @ at, labels, weights)
    for _ in range(50):
        p = expit(columns @ at)
        hessian = (columns * (weights * p * (1 - p))[:, None]).T @ columns + 1e-3 * np.eye(2)
        step = np.linalg.solve(hessian, columns.T @ (weights * (labels - p)))
        while _log_loss(columns @ (at + step), labels, weights) > loss and np.abs(step).max() > 1e-9:
            step /= 2
        at = at + step
        loss = _log_loss(columns @ at, labels, weights)
        if np.abs(step).max() < 1e-9:
            break
    return (float(at[0]), float(at[1])) if at[0] > 0 else (1.0, 0.0)  # reject a fit that reverses the ranking


def _log_loss(log_odds: Floats, labels: npt.NDArray[Any], weights: Floats | float) -> float:
    return float(np.sum(weights * (np.logaddexp(0.0, log_odds) - labels * log_odds)))


def platt(raw: Floats, slope: float, shift: float) -> Floats:
    return expit(slope * np.asarray(raw, np.float64) + shift)


def victims_saved(cases: npt.NDArray[Any], labels: npt.NDArray[Any], held: npt.NDArray[Any]) -> dict[str, float]:
    """Return the number of fraud incidents, and the shares stopped at the first payment and at the first or second."""
    firsts: dict[int, list[bool]] = {}
    for row in np.flatnonzero(labels).tolist():
        firsts.setdefault(int(cases[row]), []).append(bool(held[row]))
    firsts.pop(0, None)
    if not firsts:
        return {"incidents": 0, "at_first": 0.0, "before_second": 0.0}
    at_first, before_second = (float(np.mean([any(stops[:count]) for stops in firsts.values()])) for count in (1, 2))
    return {"incidents": len(firsts), "at_first": at_first, "before_second": before_second}


def leaky_features(
    rows: npt.NDArray[np.float32], labels: npt.NDArray[Any], names: Sequence[str], weights: Floats | None = None
) -> list[tuple[str, float]]:
    """Return (name, AUPRC) for each feature that alone exceeds LEAK_AUPRC_MAX, the worst first.

    Each feature is scored by the fraud rate in narrow bins, learned on half of the rows and evaluated on the other
    half. `rows` is (n, features), and `labels` are 0 or 1. `weights` says how many rows of the data each row stands
    for. Without weights, an ordinary feature would look like a leak when most honest rows have been sampled away.
    """
    found = [(name, single_feature_auprc(rows[:, k], labels, weights)) for k, name in enumerate(names)]
    return sorted((pair for pair in found if pair[1] > LEAK_AUPRC_MAX), key=lambda pair: -pair[1])


def leak_message(leaks: list[tuple[str, float]]) -> str:
    named = ", ".join(f"{name} ({auprc:.4f})" for name, auprc in leaks)
    return f"one feature alone passes AUPRC {LEAK_AUPRC_MAX}: {named}"


def single_feature_auprc(
    values: npt.NDArray[np.float32], labels: npt.NDArray[Any], weights: Floats | None = None
) -> float:
    weights = np.ones(len(labels)) if weights is None else weights
    bins = _bins(values)
    learned = np.zeros(len(labels), dtype=bool)
    for label in (0, 1):  # alternate the rows of each class in sorted order, so both halves cover the whole range
        of_label = np.flatnonzero(labels == label)
        learned[of_label[np.argsort(values[of_label], kind="stable")][::2]] = True
    total = np.bincount(bins[learned], weights=weights[learned], minlength=bins.max() + 1)
    frauds = np.bincount(bins[learned], weights=(labels * weights)[learned], minlength=len(total))
    base = float(np.average(labels[learned], weights=weights[learned]))
    share = (frauds + base) / (total + 1.0)
    judged = ~learned
    if not labels[judged].any():
        return 0.0
    return average_precision(labels[judged], share[bins[judged]], weights[judged])


def _bins(values: npt.NDArray[np.float32]) -> npt.NDArray[np.int64]:
    """Return each value's bin. Frequent values get their own bins, and the rest share bins of about equal size."""
    distinct, where, counts = np.unique(values, return_inverse=True, return_counts=True)
    frequent = counts >= max(TIES_MIN, len(values) // (4 * LEAK_BINS))
    ranges = np.cumsum(counts) * LEAK_BINS // (len(values) + 1)
    new_bin = np.ones(len(distinct), dtype=bool)
    new_bin[1:] = frequent[1:] | frequent[:-1] | (ranges[1:] != ranges[:-1])
    return np.asarray(np.cumsum(new_bin) - 1, np.int64)[where]
