"""Trains CatBoost within a budget.

A few hyperparameter settings are tried, each with early stopping on the last part of the training period. The best is
trained again on the whole period with several seeds, and the trees are averaged into one model. Classes are not
reweighted. Sampled rows are weighted only to stand for those left out, so probabilities match the data.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
from catboost import CatBoostClassifier, Pool, sum_models
from scipy.stats import loguniform, uniform
from sklearn.model_selection import ParameterSampler

from fraud.evaluate import average_precision, platt

THREADS = 2  # fixed for reproducibility: another thread count may add floats in another order
SLICE = 0.2  # the last share of the training period, used for early stopping
PATIENCE = 80
ROWS_FOR_A_SEARCH_MAX = 120_000
PLAIN_SETTINGS_MAX = 3  # more settings than this means that a search was requested
FRAUDS_TO_STOP_MIN = 10  # with fewer frauds, early stopping is unreliable
TRIALS_MAX = 1_000
Setting = tuple[int, float, float, float]  # depth, learning rate, L2, share of features per tree
Echo = Callable[[str], None]
_RANGES = {
    "depth": [4, 5, 6, 7, 8],
    "rate": loguniform(0.03, 0.2),
    "l2": loguniform(1.0, 30.0),
    "share": uniform(0.3, 0.6),  # start and width: 0.3 to 0.9
}


@dataclass(frozen=True, slots=True)
class Budget:
    trees_max: int = 700
    seeds: int = 3
    settings: tuple[Setting, ...] = (  # depth, learning rate, L2, share of features per tree
        (6, 0.06, 6.0, 0.6),
        (4, 0.08, 6.0, 0.6),
        (8, 0.05, 12.0, 0.4),
    )
    search_s: float = 0.0  # no new setting is started after this time; 0 = no limit
    threads: int = THREADS
    leaf_steps: int | None = None  # Newton steps for each tree's leaves; None = CatBoost's default
    is_monotone: bool = True  # monotone constraints stabilise a model with few frauds, but double the time
    is_settled: bool = False  # skip the search, and use the first setting with trees_max trees

    def searching(self, trials: int, minutes: float, seed: int) -> Budget:
        """Return a budget that tries its first setting and then `trials` random ones, within `minutes` (0 = no
        limit).
        """
        wanted = trials or (TRIALS_MAX if minutes else 0)
        if not wanted:
            return self
        settings = (self.settings[0], *drawn(wanted, seed))
        return replace(self, settings=settings, search_s=minutes * 60.0, is_settled=False)

    def for_rows(self, rows: int) -> Budget:
        """Return a cheaper budget for a large data set: only the first setting, and at most two seeds."""
        if rows <= ROWS_FOR_A_SEARCH_MAX or self.search_s or len(self.settings) > PLAIN_SETTINGS_MAX:
            return self  # the data set is small, or the user asked for a search
        return replace(self, seeds=min(2, self.seeds), settings=self.settings[:1])


QUICK = Budget(trees_max=60, seeds=1, settings=((5, 0.2, 6.0, 0.7),))


@dataclass(frozen=True, slots=True)
class Fitted:
    classifier: Any
    trees: int  # for each seed
    depth: int
    learning_rate: float
    l2: float
    share: float  # the share of the features that each tree uses
    tried: int  # how many settings were tried
    slice_auprc: float  # the chosen setting's validation AUPRC; -1 = no validation was done

    def card_fields(self, seed: int) -> dict[str, float]:
        """Return the fields with which the `training` part of every model card begins."""
        return {"seed": seed, "trees": self.trees, "depth": self.depth, "learning_rate": self.learning_rate}


def fit(
    rows: npt.NDArray[np.float32],
    labels: npt.NDArray[Any],
    weights: npt.NDArray[np.float64],
    moments: npt.NDArray[Any],
    names: Sequence[str],
    seed: int,
    budget: Budget,
    echo: Echo,
    monotone: Sequence[int] | None = None,
    monotonic: Callable[[], float] = time.monotonic,
) -> Fitted:
    """Choose the best setting within the budget, and train the final model on all rows.

    `rows` (n, features) must be in time order. `labels` are 0 or 1, and `moments` are the rows' times in any unit.
    `monotone` has 1 for each feature whose increase must never lower the score.
    """
    cutoff = moments[0] + (moments[-1] - moments[0]) * (1.0 - SLICE)
    early, late = moments < cutoff, moments >= cutoff
    choices: list[_Choice] = []
    best = _Choice(budget.settings[0], trees=min(300, budget.trees_max), auprc=-1.0)
    if not budget.is_settled and min(labels[late].sum(), labels[early].sum()) >= FRAUDS_TO_STOP_MIN:
        learn = Pool(rows[early], labels[early], weight=weights[early], feature_names=list(names))
        watch = Pool(rows[late], labels[late], weight=weights[late], feature_names=list(names))
        began_s = monotonic()
        for setting in budget.settings:
            if choices and budget.search_s and monotonic() - began_s > budget.search_s:
                break
            classifier = _classifier(setting, budget.trees_max, seed, monotone, budget)
            classifier.fit(learn, eval_set=watch, early_stopping_rounds=PATIENCE, use_best_model=False)
            auprc, trees = _best_tree_count(classifier, watch, labels[late], weights[late])
            choices.append(_Choice(setting, trees, auprc))
            echo(f"{_named(setting)}: {trees} trees, AUPRC {auprc:.4f} on the validation period")
        best = max(choices, key=lambda choice: choice.auprc)
    everything = Pool(rows, labels, weight=weights, feature_names=list(names))
    trees = budget.trees_max if budget.is_settled else max(20, int(best.trees * (1.0 + SLICE / 2)))
    members = []
    for number in range(budget.seeds):
        members.append(_classifier(best.setting, trees, seed + number, monotone, budget).fit(everything))
        echo(f"trained on the whole training period with seed {seed + number}")
    merged = members[0] if len(members) == 1 else sum_models(members, weights=[1.0 / len(members)] * len(members))
    return Fitted(merged, trees, *best.setting, len(choices), best.auprc)


def _named(setting: Setting) -> str:
    depth, rate, l2, share = setting
    return f"depth {depth}, rate {rate:g}, L2 {l2:g}, {share:g} of the features"


@dataclass(frozen=True, slots=True)
class _Choice:
    setting: Setting
    trees: int
    auprc: float


def file_of(classifier: Any) -> bytes:
    """Return a model's file. CatBoost's random ID and timestamp become constants, so that training is reproducible."""
    metadata = classifier.get_metadata()
    metadata["model_guid"], metadata["train_finish_time"] = "0-0-0-0", ""
    with tempfile.NamedTemporaryFile() as file:
        classifier.save_model(file.name)
        return Path(file.name).read_bytes()


def _classifier(
    setting: Setting, trees: int, seed: int, monotone: Sequence[int] | None, budget: Budget
) -> CatBoostClassifier:
    depth, rate, l2, share = setting
    return CatBoostClassifier(
        iterations=trees, depth=depth, learning_rate=rate, l2_leaf_reg=l2, rsm=share, random_seed=seed,
        thread_count=budget.threads, leaf_estimation_iterations=budget.leaf_steps,
        loss_function="Logloss", bootstrap_type="Bernoulli", subsample=0.8, border_count=128,
        allow_writing_files=False, verbose=False,
        monotone_constraints=list(monotone) if monotone is not None and budget.is_monotone else None,
    )  # fmt: skip


def _best_tree_count(classifier: CatBoostClassifier, watch: Pool, labels: Any, weights: Any) -> tuple[float, int]:
    """Return the best validation AUPRC and its tree count. Log-loss is not used: rare frauds barely affect it."""
    step, scored = max(10, classifier.tree_count_ // 30), []
    for count in (*range(step, classifier.tree_count_, step), classifier.tree_count_):
        raw = classifier.predict(watch, prediction_type="RawFormulaVal", ntree_end=count)
        scored.append((average_precision(labels, raw, weights), count))
    return max(scored, key=lambda pair: pair[0])


def log_odds(classifier: Any, rows: npt.NDArray[np.float32]) -> npt.NDArray[np.float64]:
    return np.asarray(classifier.predict(rows, prediction_type="RawFormulaVal", thread_count=THREADS), dtype=np.float64)


def probabilities(classifier: Any, rows: npt.NDArray[np.float32]) -> npt.NDArray[np.float64]:
    """Return fraud probabilities. The sigmoid is applied here, because a summed CatBoost model has no class output."""
    return platt(log_odds(classifier, rows), 1.0, 0.0)


def drawn(trials: int, seed: int) -> tuple[Setting, ...]:
    """Draw hyperparameter settings for a random search.

    The same seed and number of trials give the same settings in the same order, so a search is reproducible. A time
    limit only ends it early, and the model card records how many settings were tried.
    """
    return tuple(
        (int(one["depth"]), round(float(one["rate"]), 4), round(float(one["l2"]), 3), round(float(one["share"]), 3))
        for one in ParameterSampler(_RANGES, n_iter=trials, random_state=seed)
    )
