"""Measures one workload: a warm-up, the repeats, and each figure's median, range and ratio to the target."""

from __future__ import annotations

import asyncio
import os
import statistics
import time
from collections import Counter
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from typing import Any

from cluster.bench.load import Load, Tally
from cluster.bench.meters import DECIDED, ROLES, Cost, Meter, cost
from cluster.bench.workloads import P99_CALLS_MIN, Target, Timing, Workload

FIRST_SUCCESS_S_MAX = 30.0  # A run that is planned to last this long is not extended further.
CLIENT_DEADLINE_S = 30.0
ANSWER_S_MAX = 45.0  # A load that hangs this long after a repeat's end aborts the run.


@dataclass(frozen=True, slots=True)
class Spread:
    median: float
    low: float
    high: float


def spread(values: Iterable[float]) -> Spread:
    """Return the median, minimum and maximum of one or more values."""
    listed = list(values)
    return Spread(statistics.median(listed), min(listed), max(listed))


@dataclass(frozen=True, slots=True)
class Run:
    """The results and cost of one repeat."""

    seconds: float
    tally: Tally
    cost: Cost
    load_average: float = field(default_factory=lambda: os.getloadavg()[0])  # Over one minute, at the end.


@dataclass(frozen=True, slots=True)
class Baseline:
    """The results of the same calls against a no-op server (cluster/bench/bare.py)."""

    per_second: float
    p50_ms: float
    cpu_us_each: float = 0.0  # The no-op server's CPU time; 0 if not measured.


@dataclass(frozen=True, slots=True)
class BulkImpact:
    """The bulk workload's extra medians: ordinary payments without the batch, and the duration of each batch step."""

    calm_p99_ms: float
    calm_calls: int  # The fewest calls in any repeat.
    calm_cores: float  # CPU of the ordinary payments alone, which the row's CPU includes.
    steps_s: dict[str, float]


@dataclass(frozen=True, slots=True)
class Measurement:
    """The summary of one workload's repeats. "Each" means per completed transfer, payment or screen."""

    setting: Workload
    repeats: int
    per_second: Spread
    cpu_us_each: Spread  # All of the cluster's processes plus the load generator.
    cpu_us_by_role: dict[str, float]  # medians
    written_bytes_each: Spread  # by all nodes together
    p50_ms: Spread
    p99_ms: Spread
    silence_ms: float  # The longest stall in any repeat.
    calls: int  # The fewest calls in any repeat.
    others: dict[str, int]  # Other answers, summed over the repeats.
    reference_records_per_second: float  # The raw disk baseline for this batch size.
    foreign_cores: Spread  # CPU used by other programs meanwhile.
    load_average_before: float
    load_average_after: float
    bare: Baseline | None = None  # Only for single-transfer calls and requests to pay.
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
        """Return the ratio of the payments' p99 during a batch to their p99 without it, or 0 if it is unknown."""
        if self.beside is None or min(self.calls, self.beside.calm_calls) < P99_CALLS_MIN:
            return 0.0
        return self.p99_ms.median / self.beside.calm_p99_ms

    @property
    def stopped_share(self) -> float | None:
        """Return the share of the fraud check's decisions that were not "allow", or None if it decided nothing."""
        decided = {name: count for name, count in self.others.items() if name.startswith(DECIDED)}
        stopped = sum(count for name, count in decided.items() if not name.startswith(f"{DECIDED}allow"))
        return stopped / sum(decided.values()) if decided else None

    def ratios_to_target(self) -> dict[str, float]:
        """Return each figure's ratio to its target: 1 meets the target, and more is better."""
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
            ratios[name] = wanted / got if got else 0.0  # An unmeasured figure misses its target.
    return ratios


def summary(
    setting: Workload, runs: list[Run], reference: float, load_average_before: float, bare: Baseline | None = None
) -> Measurement:
    """Summarise a workload's repeats. Raises ValueError if one completed nothing, since it has no cost or latency."""
    others = dict(sum((run.tally.others for run in runs), Counter[str]()))
    if not all(run.tally.done for run in runs):
        raise ValueError(f"{setting.name}: nothing was done in one of its repeats; answers: {others}")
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
        others=others,
        reference_records_per_second=reference,
        foreign_cores=spread(run.cost.foreign_cores for run in runs),
        load_average_before=load_average_before,
        load_average_after=runs[-1].load_average,
        bare=bare,
    )


async def run_until_success(load: Load, seconds: float) -> tuple[float, Tally]:
    """Run the load for `seconds`, and longer if nothing succeeds in that time. Return the duration and the results.

    One stall can outlast a short run. The run is then extended, not discarded, so that the stall lowers its rate.
    """
    tally, start_s, spent_s = Tally(), time.perf_counter(), 0.0
    while True:
        async with asyncio.timeout(seconds + ANSWER_S_MAX):
            tally.add(await load.run(seconds))
        if tally.done or spent_s + seconds >= FIRST_SUCCESS_S_MAX:
            return spent_s + seconds, tally
        spent_s, seconds = max(time.perf_counter() - start_s, spent_s + seconds), 2 * seconds
        tally.silence_s = spent_s


async def run_for_reference(load: Load, seconds: float) -> tuple[float, Tally]:
    """Like `run_until_success`, but repeat an extended run once, because a low reference flatters other figures."""
    spent_s, tally = await run_until_success(load, seconds)
    return await run_until_success(load, seconds) if tally.done and spent_s > seconds else (spent_s, tally)


async def warm_up(load: Load, seconds: float) -> None:
    """Run the load until something succeeds.

    After a start the sidecar may be slow, and nodes then skip it for a while.
    """
    await run_until_success(load, seconds)


async def run_once(load: Load, meter: Meter, seconds: float) -> Run:
    before = meter.read()
    seconds, tally = await run_until_success(load, seconds)
    return Run(seconds, tally, cost(before, meter.read()))


async def run_repeats(load: Load, meter: Meter, pace: Timing) -> list[Run]:
    await warm_up(load, pace.warm_up_s)
    return [await run_once(load, meter, pace.seconds) for _ in range(pace.repeats)]
