"""Implements the `kibubu fraud` commands, without their option parsing. Each reports progress through `echo`."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Protocol

from fraud import comparison, holdout, shipped, train
from fraud.card import Card
from fraud.comparison import compare
from fraud.fitting import Budget, Echo
from fraud.ledger.replay import AccountFacts, LogEntry
from fraud.ledger.store import HistoryFolder, split_with_enough_frauds
from fraud.model import SHIPPED, load_model
from fraud.paysim import train as paysim
from fraud.simulate import simulate
from fraud.simulate.files import read_history, write_simulated
from fraud.trial import Figures, Table, Trial, detail_tables, route_table, target_table
from node.ledger.fraud_costs import Costs, costs_from

SHIPPED_MODEL = SHIPPED
EVALUATION_BUDGET = Budget(trees_max=200, seeds=1, settings=((6, 0.1, 6.0, 0.7),))


@dataclass(frozen=True, slots=True)
class Search:
    """The budget of a hyperparameter search, in trials and minutes.

    If both are 0, only the default settings are tried.
    """

    trials: int = 0
    minutes: float = 0.0

    def of(self, budget: Budget, seed: int) -> Budget:
        return budget.searching(self.trials, self.minutes, seed)


def _echo_result(card: Card, output: Path, last_line: Callable[[Card], str], echo: Echo) -> None:
    echo(f"wrote {output}/model.cbm {card['model_sha256'][:8]}, its card and metrics.json")
    echo(last_line(card["report"]))


def train_paysim(data: Path, output: Path, seed: int, echo: Echo, search: Search, *, allow_leaky: bool) -> None:
    """Train a model on a PaySim file, and print its evaluation as the last line. Raises DataError for invalid data."""
    card = paysim.train(data, output, seed, search.of(Budget(), seed), echo, allow_leaky=allow_leaky)
    _echo_result(card, output, paysim.last_line, echo)


def train_kibubu(
    data: Path | None,
    customers: int,
    days: int,
    seed: int,
    output: Path,
    echo: Echo,
    search: Search,
    *,
    allow_leaky: bool,
) -> None:
    """Train a model on a Parquet file or, without one, on a simulated population. Raises DataError for invalid data."""
    if data is None:
        budget = search.of(shipped.BUDGET, seed)
        card = shipped.make(customers, days, seed, output, budget, echo, allow_leaky=allow_leaky)
    else:
        history, source = read_history(data), {"source": data.name}
        card = train.train(history, source, seed, output, search.of(train.BUDGET, seed), echo, allow_leaky=allow_leaky)
    _echo_result(card, output, train.last_line, echo)


class Log(Protocol):
    """Read access to a cluster's log, up to its position when the command started (cluster/fraud/history.py)."""

    cluster_id: str
    last_position: int

    def pages(self, first: int) -> Iterable[list[LogEntry]]: ...

    def accounts(self, numbers: list[int]) -> Iterable[AccountFacts]: ...

    def labels(self) -> dict[bytes, bool]: ...


def read_ledger(log: Log, folder: Path, echo: Echo) -> HistoryFolder:
    """Read the log's new entries into the history folder, and return the folder. Raises DataError if it is unusable."""
    kept = HistoryFolder(folder, log.cluster_id, log.accounts)
    began = kept.replay.position
    new = kept.follow(log.pages(began + 1))
    echo(f"read the log from position {began + 1:,} to {kept.replay.position:,}: {new:,} new payments, in {folder}")
    if kept.differing:
        echo(f"the features of {kept.differing:,} of them differ from those that were scored")
    return kept


def train_ledger(
    log: Log,
    folder: Path,
    maturity_days: float,
    seed: int,
    output: Path,
    echo: Echo,
    search: Search,
    *,
    allow_leaky: bool,
) -> None:
    """Train a model on a running cluster's history, which is cached in `folder`. Raises DataError for unusable data."""
    kept = read_ledger(log, folder, echo)
    labels = log.labels()
    history = kept.history(labels, maturity_days)
    echo(
        f"{len(labels):,} labels; {len(history.typology):,} payments are older than {maturity_days:g} days, of which "
        f"{int(history.fraud.sum()):,} were fraud"
    )
    unseen_from_ns = int(history.times_ns[split_with_enough_frauds(history).later][0])
    source = {"source": f"the ledger of {log.cluster_id}", "position": kept.replay.position, "amounts_in": "KES",
              "label_maturity_days": maturity_days, "unseen_from_ns": unseen_from_ns}  # fmt: skip
    budget = search.of(train.BUDGET, seed)
    card = train.train(history, source, seed, output, budget, echo, allow_leaky=allow_leaky, by_payments=True)
    _echo_result(card, output, train.last_line, echo)


def evaluate(
    data: Path | None, customers: int, days: int, seed: int, output: Path, echo: Echo, *, leave_one_out: bool
) -> list[list[str]]:
    """Compare the model with the baselines, write report.html and report.json, and return the main table.

    Raises DataError for unusable data.
    """
    history = simulate(customers, days, seed) if data is None else read_history(data)
    source = f"{customers:,} simulated customers, {days} days, seed {seed}" if data is None else str(data.name)
    compared = compare(history, seed, EVALUATION_BUDGET, echo, leave_one_out=leave_one_out)
    for path in comparison.write_report(compared, source, output):
        echo(f"wrote {path}")
    return comparison.rows_of(compared)


def decide(
    data: Path | None, customers: int, days: int, seed: int, model_dir: Path
) -> tuple[list[list[str]], list[holdout.Band]]:
    """Evaluate a model under different step-up challenge settings, and return a table and its figures.

    Raises DataError or ModelError.
    """
    model = load_model(model_dir)  # first, so that a broken model is reported at once
    history = simulate(customers, days, seed) if data is None else read_history(data)
    later = history.only(train.Split(history).later)
    costs = costs_from({**asdict(Costs()), **model.card["costs"]})
    scores, stakes_minor = model.probabilities(later.features), model.stakes.of(later.features)
    tried = holdout.bands(scores, later.amounts_minor, later.fraud, later.cases, costs, stakes_minor)
    return holdout.rows_of_bands(tried), tried


def try_models(
    folders: list[Path], customers: int, seed: int, *, with_curve: bool
) -> tuple[list[Table], list[Figures]]:
    """Run each model against simulated fraudsters who react to its decisions, and return tables and raw figures.

    The tables compare all models with the targets, and give details for the first. Raises ModelError.
    """
    first, *others = (load_model(folder) for folder in folders)
    trial = Trial(customers, seed)
    figures = trial.whole(first, with_curve=with_curve)
    beside = {f"beside it, {model.sha256[:8]}": trial.run(model) for model in others}
    models = {first.sha256[:8]: figures} | beside
    tables = [target_table(models), route_table(models), *detail_tables(figures)]
    return tables, [figures, *beside.values()]


def simulate_to(
    output: Path, customers: int, days: int, seed: int, echo: Echo, progress: Callable[[int, int], None]
) -> int:
    """Write simulated payments to a Parquet file, and return their number. Raises ValueError for invalid arguments."""
    started_at = time.perf_counter()
    rows = write_simulated(output, customers, days, seed, progress)
    seconds = time.perf_counter() - started_at
    echo(f"wrote {output}: {rows:,} payments in {seconds:.1f} s ({rows / seconds * 60 / 1e6:.1f} million a minute)")
    return rows
