"""Measures drift from the training data, as the population stability index (PSI) of the score and of each feature.

PSI is the sum over ten bins of (share now - share in training) * ln(share now / share in training). In training, each
bin held a tenth of the rows, as far as ties allow. By convention, below 0.1 is stable and above 0.25 is a large shift.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt

from fraud.compiled import as_received, njit

RANGES = 10
WINDOW_ROWS = 20_000  # the PSI covers the current window and the previous one
ROWS_MIN = 1_000  # no PSI is reported for fewer rows
SAMPLED_ROWS_MAX = 1_024  # per call, because counting a whole large batch costs as much as scoring it
NEVER_S = 1e9  # the value of a time-since feature if the event never happened

Floats = npt.NDArray[Any]


def reference(columns: Floats, names: list[str]) -> dict[str, dict[str, list[float]]]:
    """Return each column's bin edges and shares, as the model card stores them. `columns` has one column per name."""
    return {name: _reference_of(columns[:, k]) for k, name in enumerate(names)}


def _reference_of(values: Floats) -> dict[str, list[float]]:
    edges = np.unique(np.quantile(values, np.arange(1, RANGES) / RANGES).astype(np.float32))
    counts = np.bincount(np.searchsorted(edges, values.astype(np.float32), side="left"), minlength=len(edges) + 1)
    return {"edges": edges.tolist(), "shares": (counts / len(values)).tolist()}


class Drift:
    """Counts scored rows in histograms, and computes their drift from the training data on demand."""

    def __init__(self, card_reference: dict[str, dict[str, list[float]]]) -> None:
        self.names = list(card_reference)
        self._edges = np.full((len(self.names), RANGES), np.inf, dtype=np.float32)
        self._shares = np.zeros((len(self.names), RANGES), dtype=np.float64)
        for k, name in enumerate(self.names):
            edges, shares = card_reference[name]["edges"], card_reference[name]["shares"]
            self._edges[k, : len(edges)] = edges
            self._shares[k, : len(shares)] = shares
        self._counts = np.zeros((2, len(self.names), RANGES), dtype=np.int64)  # the previous window and the current one
        self._missing = np.zeros((2, len(self.names)), dtype=np.int64)
        self._rows = [0, 0]

    def note(self, rows: npt.NDArray[np.float32], probabilities: npt.NDArray[np.float32]) -> None:
        """Count a batch of feature rows and their scores. A large batch is sampled."""
        step = -(-len(rows) // SAMPLED_ROWS_MAX)
        rows, probabilities = rows[::step], probabilities[::step]
        if self._rows[1] >= WINDOW_ROWS:
            self._counts[0], self._missing[0], self._rows[0] = self._counts[1], self._missing[1], self._rows[1]
            self._counts[1], self._missing[1], self._rows[1] = 0, 0, 0
        _count(as_received(rows), as_received(probabilities), self._edges, self._counts[1], self._missing[1])
        self._rows[1] += len(rows)

    def psi(self) -> dict[str, float]:
        """Return the PSI of each feature and of the score, or an empty dict if too few rows have been counted."""
        total = sum(self._rows)
        if total < ROWS_MIN:
            return {}
        now = np.maximum(self._counts.sum(axis=0) / total, 1e-4)
        then = np.maximum(self._shares, 1e-4)
        return dict(zip(self.names, ((now - then) * np.log(now / then)).sum(axis=1).tolist(), strict=True))

    def missing_shares(self) -> dict[str, float]:
        """Return, for each feature, the share of rows in which it is NaN or means "never". Empty if there are too few
        rows.
        """
        total = sum(self._rows)
        if total < ROWS_MIN:
            return {}
        return dict(zip(self.names, (self._missing.sum(axis=0) / total).tolist(), strict=True))


@njit
def _count(rows: Any, probabilities: Any, edges: Any, counts: Any, missing: Any) -> None:
    last = edges.shape[0] - 1
    for i in range(rows.shape[0]):
        for k in range(last + 1):
            value = rows[i, k] if k < last else probabilities[i]
            at = 0
            for edge in range(edges.shape[1] - 1):  # no early exit, which the processor would often mispredict
                at += value > edges[k, edge]
            counts[k, at] += 1
            if value != value or value >= NEVER_S:
                missing[k] += 1
