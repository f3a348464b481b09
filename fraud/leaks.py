"""Detects label leakage: a single feature that identifies fraud. A model trained on it would learn an artefact."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
import numpy.typing as npt

from fraud.evaluate import average_precision

AUPRC_MAX = 0.9
BINS = 512
TIES_MIN = 8  # a value that occurs this often gets its own bin


def leaky_features(
    rows: npt.NDArray[np.float32],
    labels: npt.NDArray[Any],
    names: Sequence[str],
    weights: npt.NDArray[np.float64] | None = None,
) -> list[tuple[str, float]]:
    """Return (name, AUPRC) for each feature that alone exceeds AUPRC_MAX, the worst first.

    Each feature is scored by the fraud rate in narrow bins, learned on half of the rows and evaluated on the other
    half. `rows` is (n, features), and `labels` are 0 or 1. `weights` says how many rows of the data each row stands
    for. Without weights, an ordinary feature would look like a leak when most honest rows have been sampled away.
    """
    found = [(name, single_feature_auprc(rows[:, k], labels, weights)) for k, name in enumerate(names)]
    return sorted((pair for pair in found if pair[1] > AUPRC_MAX), key=lambda pair: -pair[1])


def single_feature_auprc(
    values: npt.NDArray[np.float32], labels: npt.NDArray[Any], weights: npt.NDArray[np.float64] | None = None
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
    frequent = counts >= max(TIES_MIN, len(values) // (4 * BINS))
    ranges = np.cumsum(counts) * BINS // (len(values) + 1)
    new_bin = np.ones(len(distinct), dtype=bool)
    new_bin[1:] = frequent[1:] | frequent[:-1] | (ranges[1:] != ranges[:-1])
    return (np.cumsum(new_bin) - 1)[where]
