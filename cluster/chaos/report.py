"""Computes a chaos run's figures, and writes its results: text, JSON, the whole history, and a plot over time.

The figures are stalls, goodput, leader changes and memory growth.
"""

from __future__ import annotations

import json
import platform
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

import numpy as np
import numpy.typing as npt
from matplotlib import colormaps
from matplotlib.figure import Figure

from cluster.chaos.checker.records import Outcome, Records, Verdict
from cluster.chaos.customers import CustomerPayment
from cluster.chaos.history import Event
from cluster.chaos.saved_run import SavedRun, save

Times = npt.NDArray[np.int64]
_NS, _MIB = 1e9, 1 << 20
_MINUTE_NS = 60 * _NS

PROBLEMS_SHOWN_MAX = 50
ELECTIONS_SHOWN_MAX = 20
RESOLVED_S_MAX = 5.0  # the target
_BUCKET_NS = 250_000_000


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
    return np.sort(np.asarray(operations["completed_ns"][answered], np.int64))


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


@dataclass(slots=True)
class ChaosReport:
    scenario: str
    seed: int
    started_at: str
    seconds: float = 0.0
    load: str = ""  # Describes the load and the machine's idle time.
    events: list[Event] = field(default_factory=list)
    figures: list[FaultFigures] = field(default_factory=list)
    skipped: dict[str, str] = field(default_factory=dict)  # Why each skipped fault cannot run here.
    sent: int = 0
    acknowledged: int = 0
    surely_not: int = 0
    unknown: int = 0  # attempts
    resolved_s: float = 0.0  # Time taken after the run to resolve every unknown outcome.
    unanswered_but_applied: int = 0
    unanswered_never_applied: int = 0
    reads: int = 0
    states_compared: int = 0  # Positions at which the running nodes' state hashes were compared.
    payments: dict[str, int] = field(default_factory=dict)  # By channel and outcome.
    trade: dict[str, int] = field(default_factory=dict)  # the other kinds of payment, by answer
    soak: dict[str, int] = field(default_factory=dict)  # the soak's own payments, by kind and outcome
    levels: list[str] = field(default_factory=list)  # the soak's use of memory, files and disk
    calm_rate: float = 0.0
    faulted_rate: float = 0.0
    calm_waits: Latencies = field(default_factory=lambda: waits_of(()))
    payment_waits: dict[str, Latencies] = field(default_factory=dict)  # By channel, for answered payments.
    silence_max_s: float = 0.0
    elections_s: list[float] = field(default_factory=list)  # Seconds since the fault-free baseline began.
    memory: dict[str, MemoryFigures] = field(default_factory=dict)  # of each process
    checked_per_second: float = 0.0
    payments_checked: int = 0  # attempts, and events of every node
    verify_lines: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)

    @property
    def goodput(self) -> float:
        return self.faulted_rate / self.calm_rate if self.calm_rate else 0.0

    def note_verdict(self, verdict: Verdict) -> None:
        self.unanswered_but_applied = verdict.resolved_applied
        self.unanswered_never_applied = verdict.resolved_absent
        self.problems += [str(problem) for problem in verdict.problems]
        hidden = sum(verdict.counts.values()) - len(verdict.problems)
        if hidden:
            self.problems.append(f"and {hidden:,} more: {dict(verdict.counts)}")

    def note_people(self, paid: Sequence[CustomerPayment], problems: list[str]) -> None:
        self.payments = dict(Counter(f"{one.way} {one.ended()}" for one in paid))
        answered = [one for one in paid if one.outcome is Outcome.ACKNOWLEDGED]
        for way in sorted({one.way for one in answered}):
            self.payment_waits[way] = waits_of([one.waited_s for one in answered if one.way == way])
        self.problems += problems

    def note_trade(self, done: Sequence[tuple[str, str]], rows: int) -> None:
        """Count the other payments by kind and status, and add the number of batch rows."""
        self.trade = dict(Counter(f"{what} {how}" for what, how in done))
        if rows:
            self.trade["row_of_a_batch decided"] = rows

    def lines(self) -> list[str]:
        return [
            f"scenario {self.scenario}, seed {self.seed}, {self.seconds:.0f} s, {len(self.events)} faults injected",
            f"load: {self.load}",
            *(f"SKIPPED {fault}: {reason}" for fault, reason in self.skipped.items()),
            *map(_figure_line, self.figures),
            f"transfers sent: {self.sent:,}; acknowledged: {self.acknowledged:,}; surely not applied: "
            f"{self.surely_not:,}; unknown: {self.unknown:,}; reads: {self.reads:,}",
            "payments: " + "; ".join(f"{name} {count:,}" for name, count in sorted(self.payments.items())),
            "payments waited: " + "; ".join(f"{way} {waits}" for way, waits in self.payment_waits.items()),
            "trade: " + "; ".join(f"{name} {count:,}" for name, count in sorted(self.trade.items())),
            *(["soak: " + "; ".join(f"{name} {n:,}" for name, n in sorted(self.soak.items()))] if self.soak else []),
            f"unanswered but applied: {self.unanswered_but_applied:,}; unanswered and never applied: "
            f"{self.unanswered_never_applied:,}; all known {self.resolved_s:.2f} s after the end (target: "
            f"{RESOLVED_S_MAX:g})",
            f"longest time without an acknowledgement: {self.silence_max_s:.3f} s",
            self._elections_line(),
            f"acknowledged a second: {self.calm_rate:,.0f} without faults, {self.faulted_rate:,.0f} under them: "
            f"goodput {self.goodput:.2f}; answers without faults {self.calm_waits}",
            *(_memory_line(name, memory) for name, memory in self.memory.items()),
            *self.levels,
            f"states of running nodes compared at {self.states_compared:,} positions",
            *self.verify_lines,
            self.checked_line,
        ]

    @property
    def checked_line(self) -> str:
        payments = (
            f"{self.payments_checked:,} attempts and events of payments" if self.payments_checked else "no payments"
        )
        return f"checked {self.checked_per_second:,.0f} operations a second, and {payments}"

    def _elections_line(self) -> str:
        """List the elections. The first leader is elected before monitoring starts, so it is not counted."""
        shown = ", ".join(f"{at:.1f}" for at in self.elections_s[:ELECTIONS_SHOWN_MAX])
        more = ", ..." if len(self.elections_s) > ELECTIONS_SHOWN_MAX else ""
        return f"elections since the calm began: {len(self.elections_s)}" + (
            f", after {shown}{more} s" if shown else ""
        )


def _figure_line(figure: FaultFigures) -> str:
    notes = "".join(f", {name} {_spread(spread, figure.strikes, 2)}" for name, spread in figure.notes.items())
    return (
        f"{figure.fault}: {figure.strikes} times, silence {_spread(figure.silence_s, figure.strikes, 3)} s, "
        f"answers {figure.waits}, failed {figure.failed:,}, leader changes at most "
        f"{figure.leader_changes_max}, all serving {figure.recovery_max_s:.1f} s after it{notes}"
    )


def _spread(spread: Distribution, strikes: int, digits: int) -> str:
    if strikes == 1:
        return f"{spread.most:.{digits}f}"
    return f"p50 {spread.p50:.{digits}f}, p99 {spread.p99:.{digits}f}, most {spread.most:.{digits}f}"


def _memory_line(name: str, memory: MemoryFigures) -> str:
    return (
        f"memory of {name}, MiB: {memory.first:,} in the beginning, {memory.half:,} at half time, {memory.last:,} at "
        f"the end, {memory.most:,} at most; in the second half {memory.trend_a_minute:+.1f} a minute"
    )


def write(report: ChaosReport, saved: SavedRun, folder: Path) -> list[Path]:
    folder.mkdir(parents=True, exist_ok=True)
    text, data, history, plot = (folder / name for name in ("report.txt", "report.json", "history.npz", "timeline.png"))
    text.write_text("\n".join([*report.lines(), *report.problems]) + "\n", encoding="utf-8")
    machine = {"python": platform.python_version(), "kernel": platform.release(), "machine": platform.machine()}
    data.write_text(json.dumps({**asdict(report), "machine": machine}, indent=1), encoding="utf-8")
    save(saved, history)
    draw(report, saved.transfers.operations, plot)
    return [text, data, history, plot]


def draw(report: ChaosReport, operations: Records, path: Path) -> None:
    times = acknowledgement_times(operations)
    start_ns = int(operations["invoked_ns"].min())
    buckets = np.arange(start_ns, int(times.max()) + _BUCKET_NS, _BUCKET_NS)
    counts, _ = np.histogram(times, buckets)
    figure = Figure((14, 5))
    axes = figure.subplots()
    axes.plot((buckets[:-1] - start_ns) / 1e9, counts * 1e9 / _BUCKET_NS, linewidth=0.8, color="black")
    faults = list(dict.fromkeys(event.fault for event in report.events))
    colours = colormaps["tab20"]
    for number, fault in enumerate(faults):
        label: str | None = fault
        for event in (event for event in report.events if event.fault == fault):
            span = ((event.started_ns - start_ns) / 1e9, (event.healed_ns - start_ns) / 1e9)
            axes.axvspan(*span, alpha=0.35, color=colours(number % 20), label=label)
            label = None
    axes.set_xlabel("seconds")
    axes.set_ylabel("acknowledged transfers a second")
    axes.set_title(f"kibubu chaos {report.scenario}, seed {report.seed}")
    if faults:
        axes.legend(loc="upper left", bbox_to_anchor=(1.0, 1.0), fontsize="small")
    figure.savefig(path, dpi=110, bbox_inches="tight")
