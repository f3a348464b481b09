"""How much there is to be learned in a made file, and how much of it is: the training command's own way beside LightGBM
and logistic regression on the same rows, and beside a LightGBM that is told what only the file's maker knows.

    python -m tests.fraud.paysim.ceiling drain,recipient 6000 30
"""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path
from typing import Any

import numpy as np
import polars as pl

from fraud.comparison import light_gbm, logistic_regression
from fraud.evaluate import average_precision
from fraud.fitting import Budget, fit, log_odds
from fraud.paysim import reading
from fraud.paysim.history import FEATURE_NAMES, History, Labels
from fraud.paysim.reading import Block, blocks, summarise
from fraud.paysim.train import _cutoff_step
from tests.fraud.paysim.worlds import CRIMES, make


def measured(
    kind: str, customers: int, days: int, seed: int, budget: Budget, prevalence: float = 4e-3
) -> dict[str, float]:
    """AUPRC on the later 30 % of the time, by name; `guess` is the share of fraud."""
    frame, secrets = make(kind, customers, days, seed, prevalence=prevalence)
    rows, block, told, cutoff = _with_features(frame, secrets)
    labels, earlier = block.fraud.astype(np.int8), block.step < cutoff
    later, learned = ~earlier, rows[earlier]
    weights = np.ones(int(earlier.sum()))
    fitted = fit(learned, labels[earlier], weights, block.step[earlier], FEATURE_NAMES, seed, budget, lambda _: None)
    scores: dict[str, Any] = {"ours": log_odds(fitted.classifier, rows[later])}
    wide = np.hstack([rows, told])
    for name, rival, given in (
        ("LightGBM", light_gbm, rows), ("logistic", logistic_regression, rows), ("LightGBM, told", light_gbm, wide),
    ):  # fmt: skip
        scores[name] = rival(given[earlier], labels[earlier], seed)(given[later])
    found = {name: average_precision(labels[later], score) for name, score in scores.items()}
    return found | {"guess": float(labels[later].mean())}


def _with_features(frame: pl.DataFrame, secrets: pl.DataFrame) -> tuple[Any, Block, Any, int]:
    """Rows of the types in which fraud occurs, and the secrets of the same rows in the same order."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "made.csv"
        frame.write_csv(path, float_precision=2)
        summary = summarise(path)
        whole = reading._joined([block for block, _ in reading._chunks(path)])
        history = History(Labels.of(summary.first_step, summary.last_step, 1 << 16), 1 << 13, 1 << 14)
        parts = []
        for block in blocks(path):
            wanted = np.isin(block.type, summary.fraud_types)
            parts.append((history.read(block, wanted), block.take(np.flatnonzero(wanted))))
        cutoff = _cutoff_step(path, summary)
    order = np.lexsort((whole.draw, reading.PLACE_IN_STEP[whole.type], whole.step))
    told = secrets.to_numpy().astype(np.float32)[order[np.isin(whole.type[order], summary.fraud_types)]]
    return np.concatenate([rows for rows, _ in parts]), reading._joined([block for _, block in parts]), told, cutoff


if __name__ == "__main__":
    names = sys.argv[1].split(",") if len(sys.argv) > 1 else list(CRIMES)
    customers, days = (int(number) for number in (sys.argv[2:4] or ("6000", "30")))
    for kind in names:
        found = measured(kind, customers, days, 3, Budget(trees_max=300, seeds=1, settings=((6, 0.07, 6.0, 0.6),)))
        print(f"{kind:10}", "  ".join(f"{name} {value:.4f}" for name, value in found.items()), flush=True)
