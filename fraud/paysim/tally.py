"""How good scores are, counted in a memory that does not grow with their number: a histogram over the log-odds, fine
enough (one part in 8,000) that its figures differ from the exact ones by less than the last printed digit."""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt

BITS = 23  # sign, exponent and 14 bits of a float32
_SHIFT = np.uint32(32 - BITS)
_SIGN = np.uint32(0x80000000)
CALIBRATION_BINS = 20


class Tally:
    def __init__(self) -> None:
        self._honest, self._frauds = np.zeros(1 << BITS, np.int64), np.zeros(1 << BITS, np.int64)
        self._probability = np.zeros(1 << BITS, np.float64)  # sums

    def add(self, log_odds: npt.NDArray[Any], probabilities: npt.NDArray[Any], labels: npt.NDArray[Any]) -> None:
        bits = np.ascontiguousarray(log_odds, dtype=np.float32).view(np.uint32)
        # As unsigned numbers in the order of the floats: a negative one turned over, a positive one behind them.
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
        """Honest rows, frauds and sums of probabilities by score, the highest first."""
        used = np.flatnonzero(self._honest + self._frauds)[::-1]
        return self._honest[used], self._frauds[used], self._probability[used]

    def average_precision(self) -> float:
        """As fraud.evaluate.average_precision. Raises ValueError without fraud."""
        honest, frauds, _ = self._ranked()
        if not frauds.sum():
            raise ValueError("no fraud in the data: AUPRC is not defined")
        found, alerts = np.cumsum(frauds), np.cumsum(honest + frauds)
        return float(np.sum(frauds * (found / alerts)) / found[-1])

    def recall_at_false_positives(self, share: float) -> float:
        """Of the frauds, those above the score that at most `share` of the honest rows reach."""
        honest, frauds, _ = self._ranked()
        below = np.searchsorted(np.cumsum(honest), int(honest.sum() * share), side="right")
        return float(frauds[:below].sum() / max(1, frauds.sum()))

    def calibration_error(self) -> float:
        """|mean probability - share of fraud| over ranges of about equal weight, weighted by their rows."""
        honest, frauds, sums = self._ranked()
        rows = honest + frauds
        bins = np.minimum((np.cumsum(rows) - rows) * CALIBRATION_BINS // rows.sum(), CALIBRATION_BINS - 1)
        expected = np.bincount(bins, weights=sums, minlength=CALIBRATION_BINS)
        happened = np.bincount(bins, weights=frauds, minlength=CALIBRATION_BINS)
        return float(np.abs(expected - happened).sum() / rows.sum())
