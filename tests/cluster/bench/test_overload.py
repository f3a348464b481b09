"""Overload: how many callers, what is compared with what."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.bench.meters import Footprint, MemoryPeak, NodeMemory, account_line, footprint, largest_memory
from cluster.bench.report import size_lines
from cluster.bench.run import CALLERS_MAX, TRANSFERS_IN_FLIGHT_MAX, overload_steps, overloads, with_overload
from cluster.bench.workloads import TABLE, Target, Workload
from kibubu_shared.admin.layout import Layout
from tests.cluster.bench.conftest import Make

SINGLES = Workload("transfers", 1, 64, target=Target(per_second=1))


def test_ten_and_a_hundred_times_the_callers_within_what_the_load_can_hold() -> None:
    assert [step.clients for step in overload_steps(SINGLES)] == [64, 640, 6_400]
    assert [step.clients for step in overload_steps(Workload("transfers", 8_000, 4))] == [4, 40]
    assert [step.clients for step in overload_steps(Workload("payments", 1, 256))] == [256, 2_560]
    assert [step.target for step in overload_steps(SINGLES)] == [SINGLES.target, Target(), Target()]
    for step in with_overload(list(TABLE)):
        assert step.clients <= CALLERS_MAX
        assert step.clients * step.batch <= TRANSFERS_IN_FLIGHT_MAX


@pytest.mark.parametrize("setting", [Workload("transfers", 1, 1), Workload("ussd", 1, 64), Workload("unary", 1, 64)])
def test_one_caller_and_other_programs_are_not_overloaded(setting: Workload) -> None:
    assert overload_steps(setting) == []


def test_goodput_at_the_most_callers_is_held_against_the_best_at_any_number(measured: Make) -> None:
    wanted = [SINGLES, Workload("transfers", 1, 1), Workload("transfers", 8_000, 4)]
    done = {64: 200, 640: 1_000, 6_400: 800, 4: 500, 40: 500}
    rows = [measured(step, *[done[step.clients]] * 3) for step in with_overload(wanted)]
    peaks = [1_000_000, 2_000_000, 3_000_000, 4_000_000, 5_000_000]
    first, second = overloads(wanted, rows, peaks)
    assert (first.name, first.callers, first.best_per_second, first.share) == (SINGLES.name, 6_400, 500.0, 0.8)
    assert (second.callers, second.share) == (40, 1.0)
    assert "0.80 of the best 500/s (target: 0.9)" in first.line()
    assert "held 3 MB at most (1 without overload)" in first.line()
    assert second.peak_bytes == (4_000_000, 5_000_000)


def test_a_larger_ledger_is_held_against_the_smallest(measured: Make) -> None:
    rows = [
        measured(Workload("transfers", 1, 8, stored=stored), *[done] * 3) for stored, done in ((0, 100), (5_000, 70))
    ]
    assert size_lines(rows) == [
        "size, transfers batch 1 clients 8: with 5,000 transfers stored, 0.70 of the smallest ledger's speed "
        "(target: 0.9); by CPU time 0.70"
    ]


def test_an_account_costs_the_difference_and_what_files_hold_is_apart() -> None:
    nodes = {"n1": NodeMemory(90_000_000, 80_000_000), "n2": NodeMemory(60_000_000, 10_000_000)}
    base, few, many = (
        footprint(NodeMemory(own + 7, 7), accounts, 0)
        for own, accounts in ((40_000_000, 0), (80_000_000, 100_000), (260_000_000, 1_000_000))
    )
    assert footprint(largest_memory(nodes), 3, 4) == Footprint(3, 4, 50_000_000, 10_000_000)
    assert account_line(base, few, many) == (
        "memory: 200 bytes per account (target: 120): 80 MB with 100,000, 260 MB with 1,000,000; 40 MB without any"
    )
    with pytest.raises(ValueError, match="no node runs"):
        largest_memory({})


def test_the_peak_is_seen_while_it_lasts(tmp_path: Path) -> None:
    layout = Layout(home=tmp_path, port_base=20_000)
    with MemoryPeak(layout) as none:
        pass
    assert none.anonymous_bytes == 0
