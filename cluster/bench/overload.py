"""Measures overload, by running the same work with ten and a hundred times as many callers.

It reports the share of the best throughput that remains, and the latency of accepted calls.
"""

from __future__ import annotations

from dataclasses import asdict, dataclass, replace
from typing import Any

from cluster.bench.measurement import Measurement
from cluster.bench.workloads import PAYMENTS, TRANSFERS, Target, Workload

TIMES = (1, 10, 100)
CALLERS_MAX = 10_000
TRANSFERS_IN_FLIGHT_MAX = 400_000  # 51 MB of records, the most that the generator can hold.
GOODPUT_SHARE_MIN = 0.9  # the target


@dataclass(frozen=True, slots=True)
class Overload:
    name: str
    callers: int
    best_per_second: float  # At any number of callers.
    goodput_per_second: float  # At the most callers.
    p99_ms: float  # Of accepted calls, including the client's queueing and retries.
    others: dict[str, int]  # Other answers, by name.
    peak_bytes: tuple[int, int]  # A node's peak memory, without overload and at the most callers.

    @property
    def share(self) -> float:
        return self.goodput_per_second / self.best_per_second

    def as_json(self) -> dict[str, Any]:
        return {**asdict(self), "share": self.share}

    def line(self) -> str:
        others = f"; also answered: {self.others}" if self.others else ""
        return (
            f"overload, {self.name}: {self.goodput_per_second:,.0f}/s with {self.callers:,} callers, "
            f"{self.share:.2f} of the best {self.best_per_second:,.0f}/s (target: {GOODPUT_SHARE_MIN:g}), "
            f"p99 {self.p99_ms:,.0f} ms, the largest node held {self.peak_bytes[1] / 1e6:,.0f} MB at most "
            f"({self.peak_bytes[0] / 1e6:,.0f} without overload){others}"
        )


def steps(setting: Workload) -> list[Workload]:
    """Return a workload and its overloaded variants.

    Empty for single-caller, open-loop, simulated or external loads.
    """
    if setting.what not in (TRANSFERS, PAYMENTS) or setting.clients == 1 or setting.rate_share or setting.of_town:
        return []
    callers = [setting.clients * times for times in TIMES]
    fitting = [one for one in callers if one <= CALLERS_MAX and one * setting.batch <= TRANSFERS_IN_FLIGHT_MAX]
    return [setting, *(replace(setting, clients=one, target=Target()) for one in fitting[1:])] if fitting[1:] else []


def with_overload(wanted: list[Workload]) -> list[Workload]:
    return [step for setting in wanted for step in steps(setting)]


def overloads(wanted: list[Workload], rows: list[Measurement], peaks: list[int]) -> list[Overload]:
    """Group the rows and memory peaks of `with_overload(wanted)`, at one or more ledger sizes, into overload
    results.
    """
    found, remaining = [], list(zip(rows, peaks, strict=True))
    while remaining:
        for setting in wanted:
            count = len(steps(setting))
            part, remaining = remaining[:count], remaining[count:]
            if part:
                found.append(_overload(part))
    return found


def _overload(part: list[tuple[Measurement, int]]) -> Overload:
    (first, peak_before), (last, peak) = part[0], part[-1]
    return Overload(
        name=first.setting.name,
        callers=last.setting.clients,
        best_per_second=max(row.per_second.median for row, _ in part),
        goodput_per_second=last.per_second.median,
        p99_ms=last.p99_ms.median,
        others=dict(last.others),
        peak_bytes=(peak_before, peak),
    )
