"""Computes a chaos run's figures from its history and events: stalls, goodput, leader changes and memory growth."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from cluster.chaos.checker import Outcome
from cluster.chaos.checker.records import Records
from cluster.chaos.events import Event

Times = npt.NDArray[np.int64]
_NS, _MIB = 1e9, 1 << 20
_MINUTE_NS = 60 * _NS


@dataclass(frozen=True, slots=True)
class Distribution:
    """The distribution of a value that is measured once per injected fault."""

    p50: float
    p99: float
    most: float

    @staticmethod
    def of(values: Sequence[float]) -> Distribution:
        of = np.array(values, np.float64)  # A note may be a count or a boolean.
        return Distribution(float(np.percentile(of, 50)), float(np.percentile(of, 99)), float(of.max()))


@dataclass(frozen=True, slots=True)
class Latencies:
    """Statistics of the time from a client's attempt to its answer."""

    count: int
    p50_ms: float
    p99_ms: float
    longest_ms: float

    def __str__(self) -> str:
        return f"p50 {self.p50_ms:.0f} ms, p99 {self.p99_ms:.0f} ms, longest {self.longest_ms:.0f} ms"


def waits_of(seconds: Sequence[float] | npt.NDArray[np.float64]) -> Latencies:
    if not len(seconds):
        return Latencies(0, 0.0, 0.0, 0.0)
    p50, p99, longest = (float(one) * 1e3 for one in np.percentile(seconds, (50, 99, 100)))
    return Latencies(len(seconds), p50, p99, longest)


@dataclass(frozen=True, slots=True)
class FaultFigures:
    """The figures for all injections of one fault.

    `silence_s` is each one's longest time without an acknowledgement.
    """

    fault: str
    strikes: int
    silence_s: Distribution
    waits: Latencies  # Of the calls answered during the fault.
    failed: int  # Transfers that were unanswered or not applied.
    leader_changes_max: int
    recovery_max_s: float
    notes: dict[str, Distribution]


@dataclass(frozen=True, slots=True)
class MemoryFigures:
    """One process's memory, in MiB. The trend covers the second half of the run, after warm-up."""

    first: int
    half: int
    last: int
    most: int
    trend_a_minute: float


def acknowledgement_times(operations: Records) -> Times:
    answered = operations["outcome"] == Outcome.ACKNOWLEDGED
    return np.sort(operations["completed_ns"][answered])


def silence_s(times: Times, started_ns: int, ended_ns: int) -> float:
    """Return the longest time without an acknowledgement that overlaps this window."""
    first = max(int(np.searchsorted(times, started_ns, side="right")) - 1, 0)
    last = int(np.searchsorted(times, ended_ns, side="left"))
    within = times[first : last + 1]
    if len(within) < 2:
        return (ended_ns - started_ns) / _NS
    return float(np.diff(within).max()) / _NS


def waits_within(operations: Records, spans_ns: Sequence[tuple[int, int]]) -> Latencies:
    """Return the latencies of the operations answered within these time spans."""
    answered = operations[operations["outcome"] == Outcome.ACKNOWLEDGED]
    within = np.zeros(len(answered), dtype=bool)
    for started_ns, ended_ns in spans_ns:
        within |= (answered["completed_ns"] >= started_ns) & (answered["completed_ns"] <= ended_ns)
    return waits_of((answered["completed_ns"] - answered["invoked_ns"])[within] / _NS)


def failed(operations: Records, started_ns: int, ended_ns: int) -> int:
    """Return the number of transfers begun within this window that were not acknowledged."""
    begun = (operations["invoked_ns"] >= started_ns) & (operations["invoked_ns"] <= ended_ns)
    return int(np.count_nonzero(begun & (operations["outcome"] != Outcome.ACKNOWLEDGED)))


def memory_figures(samples: Sequence[tuple[int, int]]) -> MemoryFigures:
    times = np.array([at for at, _ in samples], np.float64)
    sizes = np.array([size for _, size in samples], np.float64) / _MIB
    half = len(sizes) // 2
    late_minutes, late = (times[half:] - times[0]) / _MINUTE_NS, sizes[half:]
    trend = float(np.polyfit(late_minutes, late, 1)[0]) if len(late) > 2 else 0.0
    return MemoryFigures(int(sizes[0]), int(sizes[half]), int(sizes[-1]), int(sizes.max()), trend)


def rate(times: Times, started_ns: int, ended_ns: int) -> float:
    """Return the acknowledged transfers per second within this window."""
    if ended_ns <= started_ns:
        return 0.0
    count = int(np.searchsorted(times, ended_ns)) - int(np.searchsorted(times, started_ns))
    return count * _NS / (ended_ns - started_ns)


def figures_by_fault(operations: Records, events: Sequence[Event]) -> list[FaultFigures]:
    figures = []
    times = acknowledgement_times(operations)
    for fault in dict.fromkeys(event.fault for event in events):
        mine = [event for event in events if event.fault == fault and event.recovered_ns]
        if not mine:
            continue
        silences = [silence_s(times, event.started_ns, event.recovered_ns) for event in mine]
        notes = {name for event in mine for name in event.notes}
        figures.append(
            FaultFigures(
                fault,
                len(mine),
                Distribution.of(silences),
                waits_within(operations, [(event.started_ns, event.healed_ns) for event in mine]),
                sum(failed(operations, event.started_ns, event.recovered_ns) for event in mine),
                max(event.leader_changes for event in mine),
                max((event.recovered_ns - event.healed_ns) / _NS for event in mine),
                {name: Distribution.of([event.notes.get(name, 0.0) for event in mine]) for name in sorted(notes)},
            )
        )
    return figures
