"""The row bulk: its file, the proof of each salary, and how the others' p99 stands to the target."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from cluster.bench.measurement import BulkImpact
from cluster.bench.run import line_of
from cluster.bench.salaries.row import write_payroll
from cluster.bench.workloads import BULK, P99_CALLS_MIN, SALARIES, Target, Workload
from kibubu_shared.admin.tables.salaries import read_salaries
from kibubu_shared.admin.vocabulary import BATCH_ROWS_MAX
from tests.cluster.bench.conftest import Make


def test_the_file_is_read_as_it_is_meant(tmp_path: Path) -> None:
    payroll = write_payroll(tmp_path / "salaries.csv", 30)
    read = read_salaries(payroll.file, "KES", allow_duplicates=False)
    assert {row.payee: row.amount_minor for _, row in read.good()} == payroll.amounts_minor
    assert SALARIES == BATCH_ROWS_MAX


def test_who_is_paid_twice_or_never_fails_the_run(tmp_path: Path) -> None:
    payroll = write_payroll(tmp_path / "salaries.csv", 3)
    first, second, third = payroll.amounts_minor.values()
    payroll.check_paid_once([0, 5, 0], [first, second + 5, third])
    with pytest.raises(RuntimeError, match="2 of 3 people were not paid their salary exactly once"):
        payroll.check_paid_once([0, 5, 0], [2 * first, 5, third])


@pytest.mark.parametrize(("calm_calls", "ratio"), [(P99_CALLS_MIN, 0.5), (P99_CALLS_MIN - 1, 0.0)])
def test_the_others_p99_is_held_against_their_own(measured: Make, calm_calls: int, ratio: float) -> None:
    row = measured(Workload(BULK, 100, 8, target=Target(p99_times=2)), latency_ms=8.0)
    row = replace(row, beside=BulkImpact(2.0, calm_calls, 1.0, {"paying": 0.5}))
    assert row.as_json()["ratios_to_target"] == pytest.approx({"p99_times": ratio}, rel=0.01)
    assert "paying 200/s" in line_of(row)
    assert ("p99 2.0 ms: x4.0" in line_of(row)) == bool(ratio)
