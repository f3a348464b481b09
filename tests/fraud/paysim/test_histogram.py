"""The histogram's figures against the exact ones."""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt
import pytest

from fraud.evaluate import average_precision, calibration_error
from fraud.paysim.train import ScoreHistogram


def recall_at_false_positives(labels: npt.NDArray[Any], scores: npt.NDArray[Any], share: float) -> float:
    """Share of the frauds above the score that at most `share` of the honest rows reach."""
    honest = np.sort(scores[labels == 0])[::-1]
    allowed = int(len(honest) * share)
    threshold = honest[allowed] if allowed < len(honest) else -np.inf
    return float(np.mean(scores[labels == 1] > threshold))


def test_the_exact_recall_by_hand() -> None:
    labels, scores = np.array([1, 0, 1, 0]), np.array([0.9, 0.8, 0.7, 0.1])
    assert [recall_at_false_positives(labels, scores, share) for share in (0.0, 0.5, 1.0)] == [0.5, 1.0, 1.0]


def test_the_tally_says_what_the_exact_figures_say() -> None:
    rng = np.random.default_rng(2)
    labels = (rng.random(60_000) < 0.004).astype(np.int64)
    log_odds = rng.normal(-6, 2, len(labels)) + 3 * labels
    log_odds[:500] = 0.0
    log_odds[500:600] = -0.0
    chances = 1 / (1 + np.exp(-log_odds))
    tally = ScoreHistogram()
    for part in np.array_split(np.arange(len(labels)), 7):
        tally.add(log_odds[part], chances[part], labels[part])
    assert (tally.rows, tally.frauds) == (len(labels), labels.sum())
    assert tally.average_precision() == pytest.approx(average_precision(labels, chances), abs=5e-5)
    for share in (0.001, 0.01, 0.5):
        exact = recall_at_false_positives(labels, chances, share)
        assert tally.recall_at_false_positives(share) == pytest.approx(exact, abs=0.005)
    assert tally.calibration_error() == pytest.approx(calibration_error(labels, chances), abs=2e-3)
    with pytest.raises(ValueError, match="no fraud"):
        ScoreHistogram().average_precision()
