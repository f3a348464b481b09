"""Implements `kibubu fraud train --format paysim`: trains on the first 70 % of a file's time and tests on the rest.

The file is streamed twice: once to validate every line, and once to train and evaluate. Large numbers of honest and
fraudulent training rows are each sampled, and weighted so that probabilities match the file. Every later row is
evaluated. Memory use does not grow with the file.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import chain
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt

from fraud import DataError, LeakError
from fraud.evaluate import LEAK_AUPRC_MAX, leak_message, leaky_features, platt
from fraud.fitting import Budget, Echo, Fitted, file_of, fit, log_odds
from fraud.model import CARD_FILE, CARD_TEXT, METRICS_FILE, MODEL_FILE, sha256_of
from fraud.paysim.frames import readable
from fraud.paysim.history import FEATURE_NAMES, LABEL_DATES, Floats, History, Labels
from fraud.paysim.reading import TYPES, Block, Summary, blocks, summarise

HISTOGRAM_BITS = 23  # sign, exponent and 14 bits of a float32
_SHIFT = np.uint32(32 - HISTOGRAM_BITS)
_SIGN = np.uint32(0x80000000)
CALIBRATION_BINS = 20
PROGRESS_EVERY_S = 30.0
TRAINED = LABEL_DATES[-1]  # the share of the time span used for training
STEPS_MIN = 10
HONEST_ROWS_MAX, FRAUD_ROWS_MAX = 250_000, 100_000  # the most rows used for training
PART_ROWS = 50_000  # how many rows' features are in memory at a time
FALSE_POSITIVE_SHARES = (0.001, 0.01)

Card = dict[str, Any]


class ScoreHistogram:
    """Measures the quality of scores in constant memory, with a histogram over the log-odds.

    Its resolution of one part in 8,000 keeps the error below the last printed digit.
    """

    def __init__(self) -> None:
        self._honest, self._frauds = np.zeros(1 << HISTOGRAM_BITS, np.int64), np.zeros(1 << HISTOGRAM_BITS, np.int64)
        self._probability = np.zeros(1 << HISTOGRAM_BITS, np.float64)  # the sum of the probabilities in each bin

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


class Progress:
    """A progress reporter. Call it with the number of rows just processed; it prints at most every PROGRESS_EVERY_S."""

    def __init__(self, echo: Echo, what: str, total: int = 0, monotonic: Callable[[], float] = time.monotonic) -> None:
        self._echo, self._what, self._monotonic = echo, what, monotonic
        self._of = f" of {total:,}" if total else ""
        self._done, self._last_line_s = 0, monotonic()

    def __call__(self, rows: int) -> None:
        self._done += rows
        if self._monotonic() - self._last_line_s >= PROGRESS_EVERY_S:
            self._echo(f"{self._what} {self._done:,}{self._of} rows")
            self._last_line_s = self._monotonic()


@dataclass(frozen=True, slots=True)
class TrainingSet:
    """The training rows. They include only the transaction types in which fraud occurs."""

    rows: Floats
    labels: npt.NDArray[np.int8]
    steps: npt.NDArray[np.int64]
    weights: npt.NDArray[np.float64]


def train(path: Path, output: Path, seed: int, budget: Budget, echo: Echo, *, allow_leaky: bool = False) -> Card:
    """Train a model, write model.cbm, card.json, metrics.json and CARD.md to `output`, and return the card.

    Raises DataError or LeakError, in which case nothing is written.
    """
    with readable(path) as file:
        return _train(file, output, seed, budget, echo, allow_leaky=allow_leaky)


def _train(path: Path, output: Path, seed: int, budget: Budget, echo: Echo, *, allow_leaky: bool) -> Card:
    summary = summarise(path, Progress(echo, "checked"))
    cutoff = _cutoff_step(path, summary)
    echo(
        f"{summary.rows:,} rows ({summary.failed_rows:,} failed ones dropped), steps {summary.first_step} to "
        f"{summary.last_step}; fraud in {', '.join(TYPES[number - 1] for number in summary.fraud_types)}"
    )
    sample = _Sample.of(summary, cutoff)
    stream = _with_features(path, summary, cutoff, sample, Progress(echo, "read", summary.rows))
    training, first_later = _training_set(path, stream, sample, cutoff)
    leaks = leaky_features(training.rows, training.labels, FEATURE_NAMES, training.weights)
    if leaks and not allow_leaky:
        raise LeakError(
            f"{path}: {leak_message(leaks)}. A model would learn how the "
            "data was generated instead of fraud; --allow-leaky trains anyway, and the card will say so"
        )
    budget = budget.for_rows(len(training.labels))
    fitted = fit(training.rows, training.labels, training.weights, training.steps, FEATURE_NAMES, seed, budget, echo)
    tally = ScoreHistogram()
    for block, rows in chain(first_later, stream):
        if len(block):
            raw = log_odds(fitted.classifier, rows)
            tally.add(raw, platt(raw, 1.0, 0.0), block.fraud)
    if not tally.frauds:
        raise DataError(f"{path}: no fraud after step {cutoff - 1}: nothing to evaluate on")
    return _write(output, summary, training, fitted, _report(tally, cutoff), leaks, seed)


def last_line(report: Card) -> str:
    low, high = report["recall_at_false_positives"].values()
    return (
        f"AUPRC {report['auprc']:.4f} at prevalence {report['prevalence']:.6f} ({report['frauds']:,} of "
        f"{report['rows']:,}), recall {low:.4f} at 0.1 % and {high:.4f} at 1 % false positives"
    )


def _cutoff_step(path: Path, summary: Summary) -> int:
    """Return the first step of the evaluation period."""
    span = summary.last_step - summary.first_step + 1
    if span < STEPS_MIN:
        raise DataError(f"{path}: step: the file spans only {span} steps, and at least {STEPS_MIN} are needed")
    if not summary.fraud_types:
        raise DataError(f"{path}: isFraud: no row is fraud: nothing to learn")
    return summary.first_step + int(np.ceil(span * TRAINED))


@dataclass(frozen=True, slots=True)
class _Sample:
    """The sampling rates of honest and fraudulent training rows.

    Rows are sampled by the lower half of Block.draw. The upper half orders the rows within a step, so it would favour
    rows that have seen nothing of their step.
    """

    honest: float
    fraud: float

    @classmethod
    def of(cls, summary: Summary, cutoff: int) -> _Sample:
        honest = sum(summary.rows_by_type[TYPES[number - 1]] for number in summary.fraud_types)
        frauds = sum(summary.frauds_by_type.values())
        return cls(min(1.0, HONEST_ROWS_MAX / (honest * TRAINED)), min(1.0, FRAUD_ROWS_MAX / (frauds * TRAINED)))

    def takes(self, block: Block) -> npt.NDArray[np.bool_]:
        most = np.where(block.fraud == 1, self.fraud, self.honest)
        return np.asarray((block.draw & np.uint64(0xFFFFFFFF)) < most * 2.0**32)


def _with_features(
    path: Path, summary: Summary, cutoff: int, sample: _Sample, done: Callable[[int], None]
) -> Iterator[tuple[Block, Floats]]:
    """Add every row to the history, and yield features for the types in which fraud occurs.

    Before `cutoff` only sampled rows are yielded, and from `cutoff` on all of them.
    """
    frauds, types = sum(summary.frauds_by_type.values()), summary.fraud_types
    history = History.for_rows(Labels.of(summary.first_step, summary.last_step, frauds), summary.rows)
    for whole in blocks(path):
        for begin in range(0, len(whole), PART_ROWS):
            block = whole.take(slice(begin, begin + PART_ROWS))
            wanted = np.isin(block.type, types) & ((block.step >= cutoff) | sample.takes(block))
            yield block.take(np.flatnonzero(wanted)), history.read(block, wanted)
            done(len(block))


def _training_set(
    path: Path, stream: Iterator[tuple[Block, Floats]], sample: _Sample, cutoff: int
) -> tuple[TrainingSet, list[tuple[Block, Floats]]]:
    """Collect the training rows from the stream.

    Also returns the evaluation rows of the block that spans the cutoff.
    """
    parts: list[tuple[Floats, Any, Any]] = []
    later = []
    for block, rows in stream:
        middle = int(np.searchsorted(block.step, cutoff))
        parts.append((rows[:middle], block.fraud[:middle].astype(np.int8), block.step[:middle]))
        if middle < len(block):
            later.append((block.take(slice(middle, None)), rows[middle:]))
            break
    rows, labels, steps = (np.concatenate(column) for column in zip(*parts, strict=True))
    if not labels.any():
        raise DataError(f"{path}: no fraud before step {cutoff}: nothing to learn")
    return TrainingSet(rows, labels, steps, np.where(labels == 1, 1.0 / sample.fraud, 1.0 / sample.honest)), later


def _report(tally: ScoreHistogram, cutoff: int) -> Card:
    return {
        "first_step": cutoff,
        "rows": tally.rows,
        "frauds": tally.frauds,
        "prevalence": tally.frauds / tally.rows,
        "auprc": tally.average_precision(),
        "recall_at_false_positives": {
            str(share): tally.recall_at_false_positives(share) for share in FALSE_POSITIVE_SHARES
        },
        "calibration_error": tally.calibration_error(),
    }


def _write(
    output: Path, summary: Summary, training: TrainingSet, fitted: Fitted, report: Card, leaks: list[tuple[str, float]],
    seed: int,
) -> Card:  # fmt: skip
    importance = fitted.classifier.get_feature_importance()
    strongest = np.argsort(-np.asarray(importance))[:12]
    output.mkdir(parents=True, exist_ok=True)
    (output / MODEL_FILE).write_bytes(file_of(fitted.classifier))
    card: Card = {
        "format": "paysim",
        "feature_names": list(FEATURE_NAMES),
        "data": {
            "rows": summary.rows,
            "failed_rows_dropped": summary.failed_rows,
            "steps": [summary.first_step, summary.last_step],
            "fraud_types": [TYPES[number - 1] for number in summary.fraud_types],
            "training_rows": len(training.labels),
            "training_frauds": int(training.labels.sum()),
            "leaky_features": dict(leaks),
        },
        "training": {**fitted.card_fields(seed), "slice_auprc": fitted.slice_auprc},
        "strongest_features": {FEATURE_NAMES[k]: round(float(importance[k]), 3) for k in strongest},
        "report": report,
        "model_sha256": sha256_of(output / MODEL_FILE),
    }
    (output / CARD_FILE).write_text(json.dumps(card, indent=2) + "\n", encoding="utf-8")
    (output / METRICS_FILE).write_text(json.dumps(report, indent=2) + "\n", encoding="utf-8")
    (output / CARD_TEXT).write_text(_card_text(card), encoding="utf-8")
    return card


def _card_text(card: Card) -> str:
    data, report, training = card["data"], card["report"], card["training"]
    leaky = ", ".join(f"`{name}` ({auprc:.3f})" for name, auprc in data["leaky_features"].items())
    warning = f"The data leaks: one feature alone passes AUPRC {LEAK_AUPRC_MAX}: {leaky}. Do not use this model."
    lines = [
        f"# Fraud model {card['model_sha256'][:8]} (PaySim format)",
        f"\n**{warning}**\n" if leaky else "",
        f"Trained on the first {TRAINED:.0%} of the time: {data['training_rows']:,} rows with "
        f"{data['training_frauds']:,} frauds of the types {', '.join(data['fraud_types'])}; {training['trees']} trees "
        f"of depth {training['depth']} for each seed.",
        "New balances, flags and failed rows were dropped, and the order of rows within a step was forgotten.",
        "",
        f"On the later time: {last_line(report)}; calibration error {report['calibration_error']:.6f}.",
        "",
        "| strongest features | importance |",
        "|---|---|",
        *(f"| {name} | {value:.1f} |" for name, value in card["strongest_features"].items()),
        "",
        "It cannot be served: a node does not compute PaySim's features. It shows what the method finds in such data.",
    ]
    return "\n".join(lines) + "\n"
