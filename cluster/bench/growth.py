"""Growth: ten times the accounts, the batch or the callers must not make a call take more than ten times as long.

A call's time is the mean, which follows from the rate: each caller has one call open at any moment. For batches and
callers the rule therefore says that the rate must not fall. For accounts it is lenient, so the rate stands beside it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from itertools import pairwise
from typing import Any

from cluster.bench.accounts import Size, make_accounts, make_people
from cluster.bench.measurement import Measurement, Spread
from cluster.bench.repeats import Timing
from cluster.bench.run import check_books, measure_one
from cluster.bench.workloads import CUSTOMERS, PAYMENTS, TRANSFERS, Workload
from kibubu_admin.calls import operator_caller
from kibubu_admin.layout import Layout
from kibubu_admin.progress import Say

TIMES = 10
ACCOUNTS_MIN = 2 * TIMES**2  # at the last step, so that the first has two
HOLDS, UNDECIDED, BROKEN = "holds", "is within the noise", "DOES NOT HOLD"


@dataclass(frozen=True, slots=True)
class Axis:
    field: str  # of the settings: the one in which they differ
    settings: tuple[Workload, ...]

    @property
    def name(self) -> str:
        return f"{'callers' if self.field == 'clients' else self.field} of {self.settings[0].what}"


def axes(accounts: int) -> list[Axis]:
    """`accounts`: the most. They come first, since a ledger only grows."""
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
        """Beyond the bound it is broken only where no two repeats keep it."""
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
    layout: Layout, wanted: Sequence[Axis], pace: Timing, say: Say, customers: int = CUSTOMERS
) -> tuple[list[Measurement], list[Curve]]:
    """Raises WrongBooksError when the books are not right afterwards."""
    rows, curves, settings = list[Measurement](), [], [setting for axis in wanted for setting in axis.settings]
    size = Size(customers=customers)
    with operator_caller(layout, deadline_s=60) as caller:
        people = make_people(
            layout, caller, settings, replace(size, accounts=settings[0].accounts or size.accounts), say
        )
        for axis in wanted:
            for setting in axis.settings:
                if setting.accounts > len(people.accounts):
                    make_accounts(layout, people, setting.accounts, say)
                rows.append(measure_one(layout, caller, setting, people, pace, say))
            curves.append(curve_of(axis, rows[-len(axis.settings) :]))
        check_books(layout, caller, say)
    return rows, curves
