"""How well one feature alone tells fraud apart."""

from __future__ import annotations

import numpy as np
import pytest

from fraud.evaluate import average_precision, leaky_features, single_feature_auprc


def test_one_feature_is_judged_by_the_best_that_it_could_do() -> None:
    rng = np.random.default_rng(1)
    labels = (rng.random(40_000) < 0.01).astype(np.int8)
    noise = rng.normal(size=40_000).astype(np.float32)
    middle = np.where(labels == 1, 0.25, noise).astype(np.float32)  # neither the highest nor the lowest values
    assert single_feature_auprc(middle, labels) > 0.9
    assert average_precision(labels, middle) < 0.1
    assert single_feature_auprc(noise, labels) < 0.05
    assert leaky_features(np.stack([noise, middle], axis=1), labels, ("noise", "middle"))[0][0] == "middle"


def test_honest_rows_that_were_left_out_count_when_a_feature_is_judged() -> None:
    """Of a large file one honest row in twenty is learned from; what is right half of the time is no leak there."""
    rng = np.random.default_rng(2)
    labels = (np.arange(200_000) < 400).astype(np.int8)
    suspect = ((labels == 1) | (rng.random(200_000) < 0.002)).astype(np.float32)
    sample = (labels == 1) | (rng.random(200_000) < 0.05)
    weights = np.where(labels == 1, 1.0, 20.0)[sample]
    assert single_feature_auprc(suspect, labels) == pytest.approx(0.5, abs=0.05)
    assert single_feature_auprc(suspect[sample], labels[sample]) > 0.9
    assert single_feature_auprc(suspect[sample], labels[sample], weights) < 0.7
