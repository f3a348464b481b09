"""What a measurement is: repeats of one setting, each figure with median and range, and how it stands to its target."""

from __future__ import annotations

import statistics
from collections import Counter
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from typing import Any

from cluster.bench.decisions import DECIDED
from cluster.bench.load import Tally
from cluster.bench.meters import ROLES, Cost
from cluster.bench.workloads import P99_CALLS_MIN, Target, Workload


@dataclass(frozen=True, slots=True)
class Spread:
    median: float
    low: float
    high: float


def spread(values: Iterable[float]) -> Spread:
    """Of at least one value."""
    listed = list(values)
    return Spread(statistics.median(listed), min(listed), max(listed))


@dataclass(frozen=True, slots=True)
class Run:
    """One repeat."""

    seconds: float
    tally: Tally
    cost: Cost
    load_average: float  # of the last minute, when it ended


@dataclass(frozen=True, slots=True)
class Baseline:
    """The same calls at a server that only answers (cluster/bench/bare.py)."""

    per_second: float
    p50_ms: float
    cpu_us_each: float = 0.0  # of that server; 0 = not measured


@dataclass(frozen=True, slots=True)
class BulkImpact:
    """Of the row `bulk`, medians: the ordinary payments without the batch, and the batch's steps."""

    calm_p99_ms: float
    calm_calls: int  # of the repeat that had fewest
    calm_cores: float  # what these payments take alone; the row's CPU has theirs in it, too
    steps_s: dict[str, float]


@dataclass(frozen=True, slots=True)
class Measurement:
    """The repeats of one setting. "Each" is one transfer, payment or screen that was done."""

    setting: Workload
    repeats: int
    per_second: Spread
    cpu_us_each: Spread  # of all processes of the cluster and of the load generator
    cpu_us_by_role: dict[str, float]  # medians
    written_bytes_each: Spread  # by all nodes together
    p50_ms: Spread
    p99_ms: Spread
    silence_ms: float  # the longest time without any answer, of all repeats
    calls: int  # of the repeat that had fewest
    others: dict[str, int]  # what else was answered, all repeats together
    reference_records_per_second: float  # blocks of one batch, written and synced by one process on the same disk
    foreign_cores: Spread  # CPU that other programs took meanwhile
    load_average_before: float
    load_average_after: float
    bare: Baseline | None = None  # of settings with one transfer a call, and of requests to pay
    beside: BulkImpact | None = None

    @property
    def ratio_to_reference(self) -> float:
        reference = self.reference_records_per_second
        return self.per_second.median / reference if reference else 0.0

    @property
    def has_p99(self) -> bool:
        return self.calls >= P99_CALLS_MIN

    @property
    def p99_times(self) -> float:
        """With a batch against without it; 0 = not known."""
        if self.beside is None or min(self.calls, self.beside.calm_calls) < P99_CALLS_MIN:
            return 0.0
        return self.p99_ms.median / self.beside.calm_p99_ms

    @property
    def stopped_share(self) -> float | None:
        """Of what the fraud check has decided, all that it did not allow."""
        decided = {name: count for name, count in self.others.items() if name.startswith(DECIDED)}
        stopped = sum(count for name, count in decided.items() if not name.startswith(f"{DECIDED}allow"))
        return stopped / sum(decided.values()) if decided else None

    def ratios_to_target(self) -> dict[str, float]:
        """By figure of the target; 1 is reached, above 1 is better than asked."""
        return target_ratios(self.setting.target, self.figures() | {"p99_times": self.p99_times})

    def figures(self) -> dict[str, float]:
        return {
            "per_second": self.per_second.median,
            "cpu_us_each": self.cpu_us_each.median,
            "p50_ms": self.p50_ms.median,
            "p99_ms": self.p99_ms.median if self.has_p99 else 0.0,
        }

    def as_json(self) -> dict[str, Any]:
        return {
            "name": self.setting.name,
            **asdict(self),
            "ratios_to_target": self.ratios_to_target(),
            "ratio_to_reference": self.ratio_to_reference,
        }


def target_ratios(target: Target, figures: dict[str, float]) -> dict[str, float]:
    ratios = {}
    for name, wanted in asdict(target).items():
        if wanted is None:
            continue
        got = figures[name]
        if name == "per_second":
            ratios[name] = got / wanted
        else:
            ratios[name] = wanted / got if got else 0.0  # nothing was measured: nothing was reached
    return ratios


def summary(
    setting: Workload, runs: list[Run], reference: float, load_average_before: float, bare: Baseline | None = None
) -> Measurement:
    """Raises ValueError when a repeat did nothing at all: it has no cost and no latency."""
    if not all(run.tally.done for run in runs):
        others = sum((run.tally.others for run in runs), Counter[str]())
        raise ValueError(f"{setting.name}: nothing was done in one of its repeats; answers: {dict(others)}")
    return Measurement(
        setting=setting,
        repeats=len(runs),
        per_second=spread(run.tally.done / run.seconds for run in runs),
        cpu_us_each=spread(sum(run.cost.cpu_s.values()) * 1e6 / run.tally.done for run in runs),
        cpu_us_by_role={
            role: statistics.median(run.cost.cpu_s[role] * 1e6 / run.tally.done for run in runs) for role in ROLES
        },
        written_bytes_each=spread(run.cost.written_bytes / run.tally.done for run in runs),
        p50_ms=spread(run.tally.latencies.quantile_ms(0.5) for run in runs),
        p99_ms=spread(run.tally.latencies.quantile_ms(0.99) for run in runs),
        silence_ms=max(run.tally.silence_s for run in runs) * 1_000,
        calls=min(run.tally.latencies.total for run in runs),
        others=dict(sum((run.tally.others for run in runs), Counter[str]())),
        reference_records_per_second=reference,
        foreign_cores=spread(run.cost.foreign_cores for run in runs),
        load_average_before=load_average_before,
        load_average_after=runs[-1].load_average,
        bare=bare,
    )
