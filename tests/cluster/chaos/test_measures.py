"""Silences, goodput and latencies, on histories small enough to work out by hand."""

from __future__ import annotations

import numpy as np
import pytest

from cluster.chaos.checker.records import NEVER_NS, OPERATION, Outcome
from cluster.chaos.history import Event
from cluster.chaos.report import (
    Distribution,
    MemoryFigures,
    acknowledgement_times,
    failed,
    figures_by_fault,
    memory_figures,
    rate,
    silence_s,
    waits_of,
    waits_within,
)

SECOND = 1_000_000_000


def operations(answered_s: list[float]) -> np.ndarray:
    rows = np.zeros(len(answered_s) + 1, OPERATION)
    rows["completed_ns"][:-1] = [int(at * SECOND) for at in answered_s]
    rows["invoked_ns"][:-1] = rows["completed_ns"][:-1] - SECOND // 100
    rows["outcome"][-1], rows["completed_ns"][-1] = Outcome.UNKNOWN, NEVER_NS
    return rows


def test_what_was_not_answered_is_no_acknowledgement() -> None:
    assert acknowledgement_times(operations([2, 1])).tolist() == [SECOND, 2 * SECOND]


def test_the_silence_of_a_window_reaches_beyond_its_edges() -> None:
    times = acknowledgement_times(operations([1, 2, 5, 5.5, 6]))
    assert silence_s(times, 3 * SECOND, 4 * SECOND) == 3.0
    assert silence_s(times, int(5.1 * SECOND), int(5.9 * SECOND)) == 0.5
    assert silence_s(times, 7 * SECOND, 9 * SECOND) == 2.0  # nothing afterwards: the window itself was silent


def test_rate_and_latency_count_what_lies_within() -> None:
    rows = operations([1, 2, 3, 4])
    times = acknowledgement_times(rows)
    assert rate(times, int(0.5 * SECOND), int(2.5 * SECOND)) == 1.0
    assert rate(times, 5, 5) == 0.0
    waits = waits_within(rows, [(0, 10 * SECOND)])
    assert (waits.count, waits.p50_ms, waits.p99_ms, waits.longest_ms) == (4, 10.0, 10.0, 10.0)
    assert waits_within(rows, [(20 * SECOND, 30 * SECOND)]) == waits_of(())


def test_waits_say_the_middle_the_tail_and_the_longest() -> None:
    assert str(waits_of([0.001] * 98 + [0.5, 2.0])) == "p50 1 ms, p99 515 ms, longest 2000 ms"


def test_figures_are_of_all_strikes_of_a_fault_that_recovered() -> None:
    rows = operations([1, 2, 4, 5, 8, 9])
    events = [
        Event("cut", "n1", 2 * SECOND, 3 * SECOND, 5 * SECOND, leader_changes=1, notes={"packets": 3}),
        Event("cut", "n2", 6 * SECOND, 7 * SECOND, 9 * SECOND, leader_changes=2, notes={"packets": 9}),
        Event("cut", "n3", 9 * SECOND),
    ]
    (figure,) = figures_by_fault(rows, events)
    assert (figure.fault, figure.strikes, figure.silence_s.most, figure.leader_changes_max) == ("cut", 2, 3.0, 2)
    assert figure.recovery_max_s == 2.0
    assert figure.failed == 0
    assert figure.notes == {"packets": Distribution(6.0, pytest.approx(8.94), 9)}


def test_a_spread_is_of_counts_and_of_yes_and_no_as_well() -> None:
    assert Distribution.of([True, True, False]) == Distribution(1.0, 1.0, 1.0)
    assert Distribution.of([1, 3]) == Distribution(2.0, 2.98, 3.0)


def test_what_was_begun_in_a_window_and_not_acknowledged_has_failed() -> None:
    rows = operations([1, 2, 3])
    rows["outcome"][1], rows["invoked_ns"][3] = Outcome.NOT_APPLIED, int(2.5 * SECOND)
    assert failed(rows, 0, 4 * SECOND) == 2
    assert failed(rows, int(2.1 * SECOND), 4 * SECOND) == 1
    assert failed(rows, int(2.6 * SECOND), 4 * SECOND) == 0


def test_memory_that_grows_in_the_second_half_has_a_trend() -> None:
    mib = 1 << 20
    flat = [(at * SECOND, (100 + min(at, 30)) * mib) for at in range(120)]
    assert memory_figures(flat) == MemoryFigures(100, 130, 130, 130, pytest.approx(0, abs=1e-6))
    growing = [(at * SECOND, (100 * 60 + at) * mib // 60) for at in range(120)]
    assert memory_figures(growing).trend_a_minute == pytest.approx(1.0, abs=0.01)
    assert memory_figures([(0, 7 * mib)]) == MemoryFigures(7, 7, 7, 7, 0.0)
