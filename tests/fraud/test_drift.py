"""Drift against training: what it reports, and when it reports nothing."""

from __future__ import annotations

import numpy as np
import pytest

from fraud import drift
from fraud.drift import Drift, reference

NAMES = ["amount", "kind", "score"]


def columns(rows: int, seed: int, shift: float = 0.0) -> np.ndarray:
    rng = np.random.default_rng(seed)
    kinds = rng.choice([1, 2, 3], rows, p=[0.7, 0.2, 0.1])
    return np.stack([rng.normal(shift, 1, rows), kinds, rng.beta(1, 20, rows)], axis=1).astype(np.float32)


def noted(watch: Drift, rows: np.ndarray) -> Drift:
    for part in np.array_split(rows, max(1, len(rows) // 500)):
        watch.note(part[:, :-1], part[:, -1])
    return watch


def test_the_same_world_is_quiet_and_another_one_is_named() -> None:
    trained = reference(columns(50_000, 1), NAMES)
    quiet = noted(Drift(trained), columns(8_000, 2)).psi()
    assert set(quiet) == set(NAMES)
    assert max(quiet.values()) < 0.02
    moved = noted(Drift(trained), columns(8_000, 3, shift=1.0)).psi()
    assert moved["amount"] > 0.25
    assert max(moved["kind"], moved["score"]) < 0.02


def test_psi_by_hand() -> None:
    """Halves against a quarter and three quarters: (0.25 - 0.5) ln 0.5 + (0.75 - 0.5) ln 1.5."""
    card = {"amount": {"edges": [0.5], "shares": [0.5, 0.5]}, "score": {"edges": [0.5], "shares": [0.5, 0.5]}}
    watch = Drift(card)
    watch.note(np.array([[0.0], [1.0], [1.0], [1.0]] * 250, np.float32), np.zeros(1_000, np.float32))
    assert watch.psi()["amount"] == pytest.approx(-0.25 * np.log(0.5) + 0.25 * np.log(1.5))
    assert watch.psi()["score"] > 4  # all in one half; an empty range counts as a share of 1e-4


def test_of_few_rows_nothing_is_said_and_what_is_missing_is_counted() -> None:
    watch = Drift(reference(columns(5_000, 1), NAMES))
    noted(watch, columns(drift.ROWS_MIN - 1, 2))
    assert watch.psi() == watch.missing_shares() == {}
    odd = columns(1_000, 2)
    odd[:250, 0], odd[250:500, 0] = np.nan, 1e9
    shares = noted(Drift(reference(columns(5_000, 1), NAMES)), odd).missing_shares()
    assert (shares["amount"], shares["kind"]) == (0.5, 0.0)


def test_what_lies_two_windows_back_is_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(drift, "WINDOW_ROWS", 2_000)
    watch = noted(Drift(reference(columns(50_000, 1), NAMES)), columns(2_000, 2, shift=2.0))
    assert watch.psi()["amount"] > 1
    noted(watch, columns(6_000, 3))
    assert watch.psi()["amount"] < 0.05
