"""Measures the quality of scores in constant memory, with a histogram over the log-odds.

Its resolution of one part in 8,000 keeps the error below the last printed digit.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt

BITS = 23  # sign, exponent and 14 bits of a float32
_SHIFT = np.uint32(32 - BITS)
_SIGN = np.uint32(0x80000000)
CALIBRATION_BINS = 20


class ScoreHistogram:
    def __init__(self) -> None:
        self._honest, self._frauds = np.zeros(1 << BITS, np.int64), np.zeros(1 << BITS, np.int64)
        self._probability = np.zeros(1 << BITS, np.float64)  # the sum of the probabilities in each bin

    def add(self, log_odds: npt.NDArray[Any], probabilities: npt.NDArray[Any], labels: npt.NDArray[Any]) -> None:
        bits = np.ascontiguousarray(log_odds, dtype=np.float32).view(np.uint32)
        # Map floats to unsigned integers of the same order: invert negative ones, and set the sign bit of the others.
        at = (np.where(bits & _SIGN, ~bits, bits | _SIGN) >> _SHIFT).astype(np.int64)
        np.add.at(self._honest, at[labels == 0], 1)
        np.add.at(self._frauds, at[labels != 0], 1)
        np.add.at(self._probability, at, probabilities)

    @property
    def rows(self) -> int:
        return int(self._honest.sum()) + self.frauds

    @property
    def frauds(self) -> int:
        return int(self._frauds.sum())

    def _ranked(self) -> tuple[npt.NDArray[Any], npt.NDArray[Any], npt.NDArray[Any]]:
        """Return the honest count, fraud count and probability sum of each non-empty bin, highest score first."""
        used = np.flatnonzero(self._honest + self._frauds)[::-1]
        return self._honest[used], self._frauds[used], self._probability[used]

    def average_precision(self) -> float:
        """Return the AUPRC, as fraud.evaluate.average_precision does. Raises ValueError if there is no fraud."""
        honest, frauds, _ = self._ranked()
        if not frauds.sum():
            raise ValueError("no fraud in the data: AUPRC is not defined")
        found, alerts = np.cumsum(frauds), np.cumsum(honest + frauds)
        return float(np.sum(frauds * (found / alerts)) / found[-1])

    def recall_at_false_positives(self, share: float) -> float:
        """Return the recall at the threshold where the false-positive rate is at most `share`."""
        honest, frauds, _ = self._ranked()
        below = np.searchsorted(np.cumsum(honest), int(honest.sum() * share), side="right")
        return float(frauds[:below].sum() / max(1, frauds.sum()))

    def calibration_error(self) -> float:
        """Return the expected calibration error, over bins with about equal numbers of rows."""
        honest, frauds, sums = self._ranked()
        rows = honest + frauds
        bins = np.minimum((np.cumsum(rows) - rows) * CALIBRATION_BINS // rows.sum(), CALIBRATION_BINS - 1)
        expected = np.bincount(bins, weights=sums, minlength=CALIBRATION_BINS)
        happened = np.bincount(bins, weights=frauds, minlength=CALIBRATION_BINS)
        return float(np.abs(expected - happened).sum() / rows.sum())
