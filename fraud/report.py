"""Renders a model evaluation as one self-contained HTML file with tables and plots, and as JSON."""

from __future__ import annotations

import base64
import io
import json
from pathlib import Path
from typing import Any

import matplotlib as mpl
import matplotlib.figure
import numpy as np
from jinja2 import Environment, PackageLoader, StrictUndefined

from fraud.card import later_tables
from fraud.comparison import ALERTS_FOR_TYPOLOGIES, Compared

mpl.use("agg")
_TEMPLATES = Environment(loader=PackageLoader("fraud", ""), autoescape=True, undefined=StrictUndefined)


def write(compared: Compared, source: str, folder: Path) -> tuple[Path, Path]:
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
    header = [
        "model",
        "AUPRC",
        "recall 0.1 %",
        "value 0.1 %",
        "value, by p x amount",
        "recall 0.5 %",
        "before 2nd",
        "ECE",
    ]
    lines = []
    for name, measure in compared.measures.items():
        low, high = measure["alerts"]
        figures = (
            measure["auprc"], low["recall"], low["value_recall"], measure["by_expected_loss"]["value_recall"],
            high["recall"], measure["victims"]["before_second"],
        )  # fmt: skip
        lines.append([name, *(f"{figure:.3f}" for figure in figures), f"{measure['calibration_error']:.5f}"])
    return [header, *lines]


def _page(compared: Compared, source: str) -> str:
    prevalences = [["model", *(f"AUPRC, ECE at {cell['prevalence']:g}" for cell in _first(compared)["at_prevalence"])]]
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
        precision_recall=_png_base64(_precision_recall(compared)),
        reliability=_png_base64(_reliability(compared)),
    )


def _first(compared: Compared) -> dict[str, Any]:
    return next(iter(compared.measures.values()))


def _png_base64(figure: Any) -> str:
    buffer = io.BytesIO()
    figure.savefig(buffer, format="png", dpi=110, bbox_inches="tight")
    return base64.b64encode(buffer.getvalue()).decode()


def _axes(x: str, y: str) -> tuple[Any, Any]:
    figure = mpl.figure.Figure(figsize=(7, 4))
    axes = figure.subplots()
    axes.set_xlabel(x)
    axes.set_ylabel(y)
    axes.grid(alpha=0.3)
    return figure, axes


def _precision_recall(compared: Compared) -> Any:
    figure, axes = _axes("recall", "precision")
    for name, scores in compared.scores.items():
        hits = np.cumsum(compared.labels[np.argsort(-scores, kind="stable")])
        recall, precision = hits / hits[-1], hits / np.arange(1, len(hits) + 1)
        steps = np.unique(np.searchsorted(recall, np.linspace(0, 1, 400)).clip(0, len(hits) - 1))
        axes.plot(recall[steps], precision[steps], label=name)
    axes.legend()
    return figure


def _reliability(compared: Compared) -> Any:
    figure, axes = _axes("predicted probability", "observed fraud rate")
    for name, scores in compared.scores.items():
        order = np.argsort(scores, kind="stable")[-len(scores) // 50 :]
        parts = [part for part in np.array_split(order, 10) if len(part)]
        axes.plot([scores[p].mean() for p in parts], [compared.labels[p].mean() for p in parts], "o-", label=name)
    axes.plot([0, 1], [0, 1], color="grey", linewidth=0.8)
    axes.legend()
    return figure
