"""The measures of a model, against figures worked out by hand."""

from __future__ import annotations

import numpy as np
import pytest

from fraud.evaluate import (
    at_alert_rate,
    average_precision,
    calibration_error,
    fit_platt,
    platt,
    victims_saved,
)


def test_average_precision_by_hand() -> None:
    labels = np.array([1, 0, 1, 0])
    assert average_precision(labels, np.array([0.9, 0.8, 0.7, 0.1])) == pytest.approx((1 / 1 + 2 / 3) / 2)
    assert average_precision(labels, np.array([0.5, 0.5, 0.5, 0.5])) == pytest.approx(0.5)
    assert average_precision(labels, np.array([0.9, 0.8, 0.7, 0.1]), np.array([1, 9, 1, 9])) == pytest.approx(
        (1 / 1 + 2 / 11) / 2
    )
    with pytest.raises(ValueError, match="no fraud"):
        average_precision(np.zeros(3), np.zeros(3))


def test_rates_by_hand() -> None:
    labels, scores, amounts = np.array([1, 0, 1, 0]), np.array([0.9, 0.8, 0.7, 0.1]), np.array([10, 1, 30, 1])
    found = at_alert_rate(labels, scores, amounts, 0.5)
    assert (found.precision, found.recall, found.value_recall, found.threshold) == (0.5, 0.5, 0.25, 0.8)
    assert calibration_error(labels, np.array([1.0, 0.0, 1.0, 0.5])) == pytest.approx(0.125)
    cases, held = np.array([1, 1, 2, 0, 2, 3]), np.array([0, 1, 1, 1, 0, 0], dtype=bool)
    assert victims_saved(cases, np.array([1, 1, 1, 0, 1, 1]), held) == {
        "incidents": 3,
        "at_first": pytest.approx(1 / 3),
        "before_second": pytest.approx(2 / 3),
    }


def test_platt_finds_slope_and_shift() -> None:
    rng = np.random.default_rng(1)
    raw = rng.normal(-3, 2, 200_000)
    labels = (rng.random(200_000) < platt(raw, 0.7, -0.4)).astype(np.int8)
    slope, shift = fit_platt(raw, labels)
    assert (slope, shift) == (pytest.approx(0.7, abs=0.03), pytest.approx(-0.4, abs=0.06))
    assert fit_platt(raw, 1 - labels) == (1.0, 0.0)
