"""Growth: each step is ten times the one before, and its verdict follows from the repeats."""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path

import pytest

from cluster.bench.growth import ACCOUNTS_MIN, BROKEN, HOLDS, UNDECIDED, Axis, axes, curve_of, write_growth_plot
from cluster.bench.workloads import Workload
from tests.cluster.bench.conftest import Make

CALLERS = Axis("clients", (Workload("transfers", 5, 2), Workload("transfers", 5, 20)))


@pytest.mark.parametrize("accounts", [ACCOUNTS_MIN, 123_456])
def test_each_step_is_tenfold(accounts: int) -> None:
    for axis in axes(accounts):
        sizes = [getattr(setting, axis.field) for setting in axis.settings]
        assert {after / before for before, after in pairwise(sizes)} == {10}
    assert all(2 <= one.accounts <= accounts for one in axes(accounts)[0].settings)


@pytest.mark.parametrize(
    ("done", "verdict"), [((100, 200, 200), HOLDS), ((100, 100, 160), UNDECIDED), ((100, 100, 159), BROKEN)]
)
def test_the_verdict_at_its_borders(measured: Make, done: tuple[int, ...], verdict: str) -> None:
    curve = curve_of(CALLERS, [measured(CALLERS.settings[0], 160, 200, 400), measured(CALLERS.settings[1], *done)])
    assert curve.points[0].call_ms.median == 100  # ten transfers are open, and a hundred are done in a second
    assert [step["verdict"] for step in curve.as_json()["steps"]] == [verdict]
    (line,) = curve.lines()
    assert line.startswith("growth, callers of transfers 2 to 20: a call takes")
    assert line.endswith(verdict)


def test_one_axis_alone_has_a_picture(measured: Make, tmp_path: Path) -> None:
    curve = curve_of(CALLERS, [measured(setting) for setting in CALLERS.settings])
    assert write_growth_plot([curve], tmp_path / "growth.png").read_bytes().startswith(b"\x89PNG")
