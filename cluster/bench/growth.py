"""Checks scaling: ten times the accounts, batch size or callers must not make a call more than ten times slower.

The plot shows the call time along each axis, with the tenfold bound drawn from each point.

The mean call time is derived from the rate, since each caller always has one call open. For batches and callers the
rule therefore means that the rate must not fall. For accounts the rule is lenient, so the rate is reported too.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any

from cluster.bench.measurement import Measurement, Spread
from cluster.bench.report import plot_file
from cluster.bench.run import measure_one, verified_accounts
from cluster.bench.workloads import ACCOUNTS, PAYMENTS, TRANSFERS, Size, Timing, Workload
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.progress import Say

TIMES = 10
ACCOUNTS_MIN = 2 * TIMES**2  # The minimum for the last step, so that the first has two.
HOLDS, UNDECIDED, BROKEN = "holds", "is within the noise", "DOES NOT HOLD"

_COLOURS = {HOLDS: "#1f6f54", UNDECIDED: "#b36b00", BROKEN: "#b3261e"}


@dataclass(frozen=True, slots=True)
class Axis:
    field: str  # The `Workload` field that varies.
    settings: tuple[Workload, ...]

    @property
    def name(self) -> str:
        return f"{'callers' if self.field == 'clients' else self.field} of {self.settings[0].what}"


def axes(accounts: int) -> list[Axis]:
    """Return the scaling axes, up to this many accounts. The accounts axis comes first, because a ledger only grows."""
    steps = [accounts // TIMES**2 * TIMES**step for step in range(3)]
    callers = [TIMES**step for step in range(4)]
    return [
        Axis("accounts", tuple(Workload(TRANSFERS, 1_000, 4, accounts=many) for many in steps)),
        Axis("batch", tuple(Workload(TRANSFERS, 8 * TIMES**step, 4) for step in range(4))),
        Axis("clients", tuple(Workload(TRANSFERS, 1, many) for many in callers)),
        Axis("clients", tuple(Workload(PAYMENTS, 1, many, fraud_in_path=True) for many in callers)),
    ]


@dataclass(frozen=True, slots=True)
class Point:
    size: int
    call_ms: Spread
    per_second: float


@dataclass(frozen=True, slots=True)
class GrowthStep:
    before: Point
    after: Point

    @property
    def times(self) -> float:
        return self.after.call_ms.median / self.before.call_ms.median

    @property
    def verdict(self) -> str:
        """Return whether the bound holds. It counts as broken only if every pair of repeats exceeds it."""
        if self.times <= TIMES:
            return HOLDS
        return UNDECIDED if self.after.call_ms.low <= TIMES * self.before.call_ms.high else BROKEN


@dataclass(frozen=True, slots=True)
class Curve:
    name: str
    points: tuple[Point, ...]

    @property
    def steps(self) -> list[GrowthStep]:
        return [GrowthStep(*pair) for pair in pairwise(self.points)]

    def lines(self) -> list[str]:
        return [
            f"growth, {self.name} {one.before.size:,} to {one.after.size:,}: "
            f"a call takes {one.times:.2f} times as long "
            f"({one.before.call_ms.median:,.1f} to {one.after.call_ms.median:,.1f} ms), "
            f"at {one.after.per_second / one.before.per_second:.2f} of the rate: {one.verdict}"
            for one in self.steps
        ]

    def as_json(self) -> dict[str, Any]:
        return {**asdict(self), "steps": [{"times": one.times, "verdict": one.verdict} for one in self.steps]}


def curve_of(axis: Axis, rows: Sequence[Measurement]) -> Curve:
    points = []
    for row in rows:
        open_ms, rate = row.setting.batch * row.setting.clients * 1_000, row.per_second
        call_ms = Spread(open_ms / rate.median, open_ms / rate.high, open_ms / rate.low)
        points.append(Point(getattr(row.setting, axis.field), call_ms, rate.median))
    return Curve(axis.name, tuple(points))


def measure_growth(
    layout: Layout, wanted: Sequence[Axis], pace: Timing, say: Say
) -> tuple[list[Measurement], list[Curve]]:
    """Measure each axis, and return the rows and curves. Raises WrongBooksError if the ledger is wrong afterwards."""
    rows, curves, settings = list[Measurement](), [], [setting for axis in wanted for setting in axis.settings]
    size = Size(settings[0].accounts or ACCOUNTS)
    with verified_accounts(layout, settings, size, say) as people:
        for axis in wanted:
            for setting in axis.settings:
                people.grow_to(setting.accounts)
                rows.append(measure_one(people, setting, pace))
            curves.append(curve_of(axis, rows[-len(axis.settings) :]))

    return rows, curves


def write_growth_plot(curves: Sequence[Curve], path: Path) -> Path:
    with plot_file(path, max(3.6 * len(curves), 7.5), 4.4) as figure:
        (panels,) = figure.subplots(1, len(curves), sharey=True, squeeze=False)
        for panel, curve in zip(panels, curves, strict=True):
            _draw(panel, curve)
        panels[0].set_ylabel("ms a call (median and range of the repeats)")
        figure.suptitle("Ten times as much must not take more than ten times as long (dashed)")
    return path


def _draw(panel: Any, curve: Curve) -> None:
    for step in curve.steps:
        sizes, colour = (step.before.size, step.after.size), _COLOURS[step.verdict]
        first_ms, second_ms = step.before.call_ms.median, step.after.call_ms.median
        panel.plot(sizes, (first_ms, TIMES * first_ms), color="grey", linestyle="--", linewidth=1)
        panel.plot(sizes, (first_ms, second_ms), color=colour, linewidth=2)
        middle = ((sizes[0] * sizes[1]) ** 0.5, (first_ms * second_ms) ** 0.5)
        text = f"x{step.times:.1f}" + ("" if step.verdict == HOLDS else f"\n{step.verdict}")
        panel.annotate(text, middle, xytext=(4, -5), textcoords="offset points", va="top", color=colour)
    for point in curve.points:
        took = point.call_ms
        panel.errorbar(
            point.size, took.median, [[took.median - took.low], [took.high - took.median]], fmt="ko", ms=4, capsize=3
        )
    panel.set(xscale="log", yscale="log", xlabel=curve.name)
    panel.set_xticks([one.size for one in curve.points], [f"{one.size:,}" for one in curve.points])
    panel.tick_params(axis="x", which="minor", bottom=False, labelbottom=False)
    panel.yaxis.set_major_formatter("{x:,g}")
    panel.margins(0.1)
    panel.grid(visible=True, alpha=0.3)
