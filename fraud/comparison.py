"""Implements `kibubu fraud evaluate`: compares the CatBoost model with baseline models on the same held-out days.

The baselines are fixed rules, logistic regression and LightGBM. The report is one self-contained HTML file with
tables and plots, and a JSON file.

Simulated data contains far more fraud than real data. Measures that depend on prevalence are therefore also given for
one fraud in 1,000, 10,000 and 100,000 payments. For these, frauds get a lower weight, and the probabilities are shifted
to the new prior as an operator would shift them.
"""

from __future__ import annotations

import base64
import io
import json
from collections.abc import Callable
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import matplotlib as mpl
import matplotlib.figure
import numpy as np
import numpy.typing as npt
from jinja2 import Environment, PackageLoader, StrictUndefined
from lightgbm import LGBMClassifier
from sklearn.linear_model import LogisticRegression
from sklearn.preprocessing import StandardScaler

from fraud.card import later_tables
from fraud.evaluate import at_alert_rate, average_precision, calibration_error, fit_platt, logit, platt, victims_saved
from fraud.fitting import Budget, Echo, probabilities
from fraud.holdout import ALERT_RATES, PREVALENCES, report
from fraud.simulate import SimulatedHistory, Typology
from fraud.train import HONEST_ROWS_MAX, Split, learn
from node.ledger.features import FEATURE_NAMES
from node.ledger.fraud_costs import Costs

mpl.use("agg")

ALERTS_FOR_TYPOLOGIES = 0.005
_TEMPLATES = Environment(loader=PackageLoader("fraud", ""), autoescape=True, undefined=StrictUndefined)

Floats = npt.NDArray[np.float64]
Rows = npt.NDArray[np.float32]
Labels = npt.NDArray[np.int8]
Scorer = Callable[[Rows], Floats]


def fixed_rules(_rows: Rows, _labels: Labels, _seed: int) -> Scorer:
    """Return a scorer of typical analyst rules. Each matching rule adds a point, and the drained share breaks ties."""

    def score(rows: Rows) -> npt.NDArray[np.float64]:
        def f(name: str) -> Rows:
            return rows[:, FEATURE_NAMES.index(name)]

        points = (
            ((f("payee_is_new") > 0) & (f("drained_share_1h") > 0.8)).astype(np.float64)
            + ((f("pin_age_h") >= 0) & (f("pin_age_h") < 24) & (f("payee_is_new") > 0))
            + ((f("s_since_in") < 3_600) & (f("amount_to_last_in") > 0.6) & (f("amount_to_last_in") < 1.05))
            + ((f("payee_new_payers_1d") > 3) & (f("payee_pass_through_1d") > 0.7))
            + (f("airtime_sum_1d_minor") > 100_000)
            + (f("out_count_1h") > 4)
            + ((f("amount_to_largest") > 2) & (f("payee_is_new") > 0))
            + ((f("to_new_share_7d") > 0.5) & (f("amount_to_usual") > 3))
        )
        return points + np.clip(f("drained_share_1h"), 0, 1) / 2

    return score


def _signed_log(rows: Rows) -> Rows:
    return np.sign(rows) * np.log1p(np.abs(rows))


def logistic_regression(rows: Rows, labels: Labels, seed: int) -> Scorer:
    scaler = StandardScaler().fit(_signed_log(rows))
    model = LogisticRegression(max_iter=150, random_state=seed).fit(scaler.transform(_signed_log(rows)), labels)
    return lambda more: np.asarray(model.predict_proba(scaler.transform(_signed_log(more)))[:, 1], dtype=np.float64)


def light_gbm(rows: Rows, labels: Labels, seed: int) -> Scorer:
    model: Any = LGBMClassifier(
        n_estimators=150, num_leaves=31, learning_rate=0.05, min_child_samples=40, subsample=0.8, subsample_freq=1,
        colsample_bytree=0.7, random_state=seed, n_jobs=1, deterministic=True, force_row_wise=True, verbose=-1,
    )  # fmt: skip
    model.fit(rows, labels)
    return lambda more: np.asarray(model.booster_.predict(more), dtype=np.float64)


BASELINES: dict[str, Callable[[Rows, Labels, int], Scorer]] = {
    "rules alone": fixed_rules,
    "logistic regression": logistic_regression,
    "LightGBM": light_gbm,
}


@dataclass(frozen=True, slots=True)
class Compared:
    labels: npt.NDArray[np.int8]  # the labels of the held-out days
    scores: dict[str, Floats]  # each model's calibrated scores on the held-out days
    measures: dict[str, dict[str, Any]]  # by model
    typologies: dict[str, dict[str, float]]  # by kind of fraud: rows, recall, and recall when left out of training
    decided: dict[str, Any]  # what CatBoost would have stopped at the default costs (fraud/holdout.py)


def compare(
    history: SimulatedHistory, seed: int, budget: Budget, echo: Echo, *, leave_one_out: bool = True
) -> Compared:
    """Train, calibrate and measure every model. Raises DataError if one of the three periods contains no fraud."""
    split = Split(history)
    scores: dict[str, Floats] = {}
    chosen = _sample(history, split.earlier, seed)
    for name, train in BASELINES.items():
        score = train(history.features[chosen], history.fraud[chosen], seed)
        scores[name] = _calibrated(score(history.features), history, split, log_odds=name != "rules alone")
        echo(f"{name}: trained")
    fitted = learn(history, split.earlier, seed, budget, echo)
    scores["CatBoost"] = _calibrated(probabilities(fitted.classifier, history.features), history, split)
    later = split.later
    # a mule's transfer moves money that was counted when it left the victim
    once = later & (history.typology != Typology.MULE)
    measures = {name: _measures(history, values, once) for name, values in scores.items()}
    typologies: dict[str, dict[str, float]] = {}
    for kind in Typology:
        rows, name = later & (history.typology == kind), kind.name.lower()
        if not kind or not rows.any():
            continue
        row = typologies[name] = {"rows": int(rows.sum()), "recall": _recall(scores["CatBoost"], later, rows)}
        if leave_one_out:
            without = learn(history, split.earlier & (history.typology != kind), seed, budget, lambda _: None)
            row["recall_unseen"] = _recall(probabilities(without.classifier, history.features), later, rows)
            echo(f"without {name.replace('_', ' ')}: recall {row['recall_unseen']:.3f} against {row['recall']:.3f}")
    on_later_days = {name: values[once] for name, values in scores.items()}
    log_odds, share = logit(scores["CatBoost"][later]), float(history.fraud[split.middle].mean())
    decided = report(history.only(later), log_odds, share, share, Costs())
    return Compared(history.fraud[once], on_later_days, measures, typologies, decided)


def _sample(history: SimulatedHistory, where: npt.NDArray[np.bool_], seed: int) -> npt.NDArray[np.int64]:
    honest = int((where & (history.fraud == 0)).sum())
    drawn = np.random.default_rng(seed).random(len(where)) < HONEST_ROWS_MAX / max(1, honest)
    return np.flatnonzero(where & (drawn | (history.fraud == 1)))


def _calibrated(values: Floats, history: SimulatedHistory, split: Split, *, log_odds: bool = True) -> Floats:
    raw = logit(np.clip(values, 1e-12, 1 - 1e-12)) if log_odds else values
    return platt(raw, *fit_platt(raw[split.middle], history.fraud[split.middle]))


def _measures(history: SimulatedHistory, scores: Floats, later: npt.NDArray[np.bool_]) -> dict[str, Any]:
    labels, amounts, p = history.fraud[later], history.amounts_minor[later], scores[later]
    held = p >= np.quantile(p, 1 - ALERTS_FOR_TYPOLOGIES)
    return {
        "auprc": average_precision(labels, p),
        "alerts": [asdict(at_alert_rate(labels, p, amounts, rate)) for rate in ALERT_RATES],
        "by_expected_loss": asdict(at_alert_rate(labels, p * amounts, amounts, ALERT_RATES[0])),
        "calibration_error": calibration_error(labels, p),
        "victims": victims_saved(history.cases[later], labels, held),
        "at_prevalence": [at_prevalence(labels, p, prevalence) for prevalence in PREVALENCES],
    }


def at_prevalence(labels: npt.NDArray[Any], p: Floats, prevalence: float) -> dict[str, float]:
    """Return the AUPRC and calibration error that would result if fraud had this prevalence and nothing else
    changed.
    """
    share = float(labels.mean())
    weight = prevalence * (1 - share) / (share * (1 - prevalence))
    weights = np.where(labels == 1, weight, 1.0)
    odds = p / np.maximum(1 - p, 1e-12) * weight
    error = calibration_error(labels, odds / (1 + odds), weights=weights)
    return {"prevalence": prevalence, "auprc": average_precision(labels, p, weights), "calibration_error": error}


def _recall(scores: Floats, later: npt.NDArray[np.bool_], rows: npt.NDArray[np.bool_]) -> float:
    """Return the share of `rows` that are among the alerts of the later days."""
    return float((scores[rows] >= np.quantile(scores[later], 1 - ALERTS_FOR_TYPOLOGIES)).mean())


def write_report(compared: Compared, source: str, folder: Path) -> tuple[Path, Path]:
    """Write report.html and report.json to `folder`, and return their paths."""
    folder.mkdir(parents=True, exist_ok=True)
    page, data = folder / "report.html", folder / "report.json"
    page.write_text(_page(compared, source), encoding="utf-8")
    figures = {
        "source": source,
        "models": compared.measures,
        "typologies": compared.typologies,
        "decided": compared.decided,
    }
    data.write_text(json.dumps(figures, indent=2) + "\n", encoding="utf-8")
    return page, data


def rows_of(compared: Compared) -> list[list[str]]:
    """Return the main comparison table, with a header and one row for each model."""
    recalls = ["recall 0.1 %", "value 0.1 %", "value, by p x amount", "recall 0.5 %", "before 2nd"]
    lines = [["model", "AUPRC", *recalls, "ECE"]]
    for name, measure in compared.measures.items():
        low, high = measure["alerts"]
        figures = (
            measure["auprc"], low["recall"], low["value_recall"], measure["by_expected_loss"]["value_recall"],
            high["recall"], measure["victims"]["before_second"],
        )  # fmt: skip
        lines.append([name, *(f"{figure:.3f}" for figure in figures), f"{measure['calibration_error']:.5f}"])
    return lines


def _page(compared: Compared, source: str) -> str:
    prevalences = [["model", *(f"AUPRC, ECE at {prevalence:g}" for prevalence in PREVALENCES)]]
    for name, measure in compared.measures.items():
        cells = (f"{cell['auprc']:.3f}, {cell['calibration_error']:.6f}" for cell in measure["at_prevalence"])
        prevalences.append([name, *cells])
    typologies = [["kind of fraud", "payments", "recall", "recall when never seen in training"]]
    for name, row in compared.typologies.items():
        unseen = f"{row['recall_unseen']:.3f}" if "recall_unseen" in row else ""
        typologies.append([name.replace("_", " "), f"{row['rows']:.0f}", f"{row['recall']:.3f}", unseen])
    return _TEMPLATES.get_template("report.html").render(
        source=source,
        payments=len(compared.labels),
        frauds=int(compared.labels.sum()),
        models=rows_of(compared),
        prevalences=prevalences,
        typologies=typologies,
        decided=later_tables(compared.decided),
        alerts_share=ALERTS_FOR_TYPOLOGIES,
        precision_recall=_chart("recall", "precision", _precision_recall, compared),
        reliability=_chart("predicted probability", "observed fraud rate", _reliability, compared),
    )


def _chart(x: str, y: str, draw: Callable[[Any, Compared], None], compared: Compared) -> str:
    """Return a chart as a PNG file in Base64."""
    figure, buffer = mpl.figure.Figure(figsize=(7, 4)), io.BytesIO()
    axes = figure.subplots(subplot_kw={"xlabel": x, "ylabel": y})
    axes.grid(alpha=0.3)
    draw(axes, compared)
    axes.legend()
    figure.savefig(buffer, format="png", dpi=110, bbox_inches="tight")
    return base64.b64encode(buffer.getvalue()).decode()


def _precision_recall(axes: Any, compared: Compared) -> None:
    for name, scores in compared.scores.items():
        hits = np.cumsum(compared.labels[np.argsort(-scores, kind="stable")])
        recall, precision = hits / hits[-1], hits / np.arange(1, len(hits) + 1)
        steps = np.unique(np.searchsorted(recall, np.linspace(0, 1, 400)).clip(0, len(hits) - 1))
        axes.plot(recall[steps], precision[steps], label=name)


def _reliability(axes: Any, compared: Compared) -> None:
    for name, scores in compared.scores.items():
        order = np.argsort(scores, kind="stable")[-len(scores) // 50 :]
        parts = [part for part in np.array_split(order, 10) if len(part)]
        axes.plot([scores[p].mean() for p in parts], [compared.labels[p].mean() for p in parts], "o-", label=name)
    axes.plot([0, 1], [0, 1], color="grey", linewidth=0.8)
