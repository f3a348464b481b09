"""Compares a new model with the active one, on the newest labelled payments that the new model was not trained on."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt

from fraud.evaluate import average_precision
from fraud.ledger.labelling import FRAUDS_MIN
from fraud.paysim.errors import DataError
from fraud.simulate import SimulatedHistory
from fraud.train import CALIBRATED

ALERT_RATE = 0.005
Scorer = Callable[[npt.NDArray[np.float32]], npt.NDArray[Any]]


@dataclass(frozen=True, slots=True)
class ModelComparison:
    lines: list[str]
    is_better: bool


def compare_models(
    history: SimulatedHistory,
    unseen_from_ns: int,
    in_use: Scorer,
    new: Scorer,
    in_use_rows: npt.NDArray[np.float32] | None = None,
) -> ModelComparison:
    """Score the payments from `unseen_from_ns` on with both models, and report whether the new one has a higher AUPRC.
    0 means that the new model was trained on none of the history; the newest part is then used.

    `in_use_rows` replaces the features for a model in use that reads other units. Raises DataError if there are too few
    frauds.
    """
    newest_ns = unseen_from_ns or int(history.times_ns[int(len(history.times_ns) * CALIBRATED)])
    newest = history.only(history.times_ns >= newest_ns)
    frauds, least = int(newest.fraud.sum()), FRAUDS_MIN["comparison"]
    if frauds < least:
        raise DataError(f"too few labelled frauds among the newest payments to compare: {frauds}; {least} are needed")
    lines = [
        f"on the newest {newest.row_weights.sum():,.0f} payments, with {frauds:,} frauds:",
        f"{'':8}{'AUPRC':>8}   stolen money in the riskiest {ALERT_RATE:.1%} of payments",
    ]
    precisions = []
    old_rows = newest.features if in_use_rows is None else in_use_rows[history.times_ns >= newest_ns]
    for name, scorer, rows in (("in use", in_use, old_rows), ("new", new, newest.features)):
        scores = scorer(rows).astype(np.float32)
        precisions.append(average_precision(newest.fraud, scores, newest.row_weights))
        lines.append(f"{name:8}{precisions[-1]:8.4f}   {_money_found(newest, scores):.1%}")
    return ModelComparison(lines, precisions[1] > precisions[0])


def _money_found(history: SimulatedHistory, scores: npt.NDArray[Any]) -> float:
    order, stolen = np.argsort(-scores, kind="stable"), history.amounts_minor * history.fraud
    passed = np.cumsum(history.row_weights[order])
    return float(stolen[order[passed <= ALERT_RATE * passed[-1]]].sum() / stolen.sum())
