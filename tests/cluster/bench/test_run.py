"""Short measurements of a real cluster: every kind of load, the ledger filled first, kill -9 of everything, and books
that fail the run when they are not right."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from cluster.bench import peer_run, unary
from cluster.bench.fraud_cost import ROWS, measure_fraud_cost
from cluster.bench.growth import axes, measure_growth
from cluster.bench.measurement import Measurement
from cluster.bench.meters import CLIENT, FOLLOWERS, LEADER
from cluster.bench.run import Results, WrongBooksError, check_books, measure
from cluster.bench.tigerbeetle import PeerLedger, Replicas, TigerBeetle
from cluster.bench.workloads import Size, Timing, Workload
from cluster.operations import lifecycle
from cluster.setup import config_files
from cluster.setup.initial_data import look_up
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.layout import EDGE, PROJECT_ROOT, Layout, free_port_base
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader, is_serving, node_status
from kibubu_shared.admin.nodes.services import start_service
from tests.cluster.bench.stand_in import StandIn
from tests.cluster.phone import wait_for
from tests.turns import on_turn

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(240), on_turn(2)]
STORED = 8_000
WANTED = [
    Workload("transfers", 1, 8),
    Workload("transfers", 1, 1),
    Workload("transfers", 1_000, 2),
    Workload("transfers", 100, 2, fraud_in_path=True),
    Workload("payments", 1, 8, fraud_in_path=True),
    Workload("payments", 1, 8, fraud_in_path=True, rate_share=0.7),
    Workload("unary", 1, 8),
]
SHORT = Timing(0.3, 1, warm_up_s=0.3)
PHONES = Workload("ussd", 1, 4, fraud_in_path=True)


@pytest.fixture(scope="module")
def layout(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Layout]:
    layout = Layout(home=tmp_path_factory.mktemp("bench"), port_base=free_port_base())
    try:
        with pytest.MonkeyPatch.context() as patch:  # scored on a busy machine, too
            patch.setattr(config_files, "FRAUD_DEADLINE_MS", 3_000)
            lifecycle.up(layout, lambda _: None, with_prometheus=False, with_api=False)
        yield layout
    finally:
        lifecycle.down(layout, lambda _: None)


def test_every_kind_of_load_is_measured_with_a_filled_ledger_and_after_a_kill(layout: Layout) -> None:
    said: list[str] = []
    pace = Timing(0.3, 1, warm_up_s=0.3)
    found: Results = measure(layout, WANTED, pace, said.append, size=Size(200, (STORED,), customers=60), restart=True)
    names = [row.setting.name for row in found.rows]
    expected = [one for one in WANTED if one.what != "unary" or not unary.ready()]
    assert names == [f"{one.name} stored {STORED:,}" for one in expected]
    for row in found.rows:
        _check(row)
    assert [(one.accounts, one.stored) for one in found.memory] == [(0, 0), (200, STORED)]
    assert [one.stored for one in found.restarts] == [STORED]
    assert len(found.peaks) == len(found.rows)
    assert min(found.peaks) > 0
    assert all(0 < one.first_transfer_s <= one.all_nodes_s for one in found.restarts)
    assert any("nodes have the same hash" in line for line in said)
    with operator_caller(layout) as caller:
        status = node_status(caller, layout.api_address(find_leader(caller, layout)))
    assert status is not None
    assert status.transfers_total >= STORED + sum(_transfers(row, pace) for row in found.rows)


def test_phones_are_measured_over_whole_journeys(layout: Layout) -> None:
    """The fifth screen is the first that pays: a stretch as short as the other loads' may end before it."""
    found = measure(layout, [PHONES], Timing(6, 1, warm_up_s=0.3), lambda _: None, size=Size(200, (0,), customers=60))
    (row,) = found.rows
    _check(row)


def test_salaries_and_the_town_are_measured(layout: Layout) -> None:
    town = [replace(one, of_town=True) for one in WANTED[3:5]]
    found = measure(layout, [Workload("bulk", 300, 8), *town], SHORT, lambda _: None, size=Size(200, customers=60))
    salaries, *scored = found.rows
    assert salaries.beside is not None
    assert list(salaries.beside.steps_s) == ["submitting", "approving", "paying"]
    assert salaries.per_second.median == pytest.approx(300 / sum(salaries.beside.steps_s.values()))
    assert min(salaries.calls, salaries.beside.calm_calls) > 0
    assert [row.stopped_share is not None for row in scored] == [True, True]


def test_growth_is_measured_on_a_ledger_that_grows(layout: Layout) -> None:
    said, accounts = list[str](), axes(300)[0]
    _, (curve,) = measure_growth(layout, [replace(accounts, settings=accounts.settings[1:])], SHORT, said.append)
    assert [point.size for point in curve.points] == [30, 300]
    assert any("nodes have the same hash" in line for line in said)
    with operator_caller(layout) as caller:
        assert look_up(caller, [("walletid", "bench-299")])[0].account_number


def test_a_peer_is_measured_in_turn_and_both_books_are_checked(layout: Layout) -> None:
    ledger, said = StandIn(), list[str]()
    books = PeerLedger(lambda: ledger, 20)
    books.open()
    peer = TigerBeetle("stand-in", Replicas(layout.home, range(0)), books)
    rows = peer_run.measure(layout, "stand-in", peer, WANTED[:1], replace(SHORT, warm_up_s=0.05), 20, said.append)
    assert [row.setting.what for row in rows] == ["transfers", "stand-in"]
    assert any("nodes have the same hash" in line for line in said)
    assert f"{len(ledger.transfers) - 20:,} transfers" in said[-1]


def test_the_cost_of_the_fraud_check_is_measured_with_it_and_without(layout: Layout, monkeypatch) -> None:
    monkeypatch.setattr("cluster.bench.fraud_cost.CALLS_MAX", 20)
    before = {node_id: layout.config_file(node_id).read_text(encoding="utf-8") for node_id in layout.node_ids}
    said: list[str] = []
    pace = Timing(1.5, 1, warm_up_s=0.3)  # 256 callers are answered in step: a busy machine needs 0.3 s for a round
    calls, turns = measure_fraud_cost(layout, pace, Size(200, customers=60), said.append)
    assert [one.rows for one in calls] == [*ROWS, 1]
    assert all(0 < one.p50_ms <= one.p99_ms for one in calls)
    assert min(turns.on_per_second, turns.off_per_second, turns.on_cpu_us, turns.off_cpu_us) > 0
    assert turns.decided["decided: allow"] > 0
    assert any("payments batch 1 clients 256 fraud off" in line for line in said)
    assert any("of the throughput (target: 0.95;" in line for line in said)
    assert before == {node_id: layout.config_file(node_id).read_text(encoding="utf-8") for node_id in layout.node_ids}


def _transfers(row: Measurement, pace: Timing) -> float:
    return row.per_second.median * pace.seconds if row.setting.what in ("transfers", "unary") else 0


def _check(row: Measurement) -> None:
    assert row.per_second.median > 0
    assert 0 < row.p50_ms.median <= row.p99_ms.median
    assert min(row.silence_ms, row.calls) > 0
    decided = {name: count for name, count in row.others.items() if name.startswith("decided: ")}
    assert not {
        name
        for name in row.others
        if name not in decided and not name.endswith(("(done)", "unscored", "sidecar: deadline_exceeded"))
    }
    assert bool(decided) == row.setting.fraud_in_path
    if row.setting.what == "transfers" and decided:
        assert decided["decided: allow"] > 0.9 * sum(decided.values())
    for role in (CLIENT, LEADER, FOLLOWERS):
        assert row.cpu_us_by_role[role] >= 0
    assert row.cpu_us_each.median == pytest.approx(sum(row.cpu_us_by_role.values()))
    if row.setting.what == "ussd":
        assert row.cpu_us_by_role[EDGE] > 0
    has_a_call_each = row.setting.what == "unary" or (row.setting.what, row.setting.clients) == ("transfers", 1)
    assert (row.bare is not None) == has_a_call_each
    assert row.bare is None or min(row.bare.per_second, row.bare.p50_ms) > 0


def test_books_that_cannot_be_checked_on_every_node_fail_the_run(layout: Layout) -> None:
    with operator_caller(layout) as caller:
        check_books(layout, caller, lambda _: None)
        processes.kill(layout.pid_file("n2"))
        with pytest.raises(WrongBooksError, match="n2: does not answer"):
            check_books(layout, caller, lambda _: None)
        start_service(layout, "n2")
        wait_for(lambda: is_serving(caller, layout.api_address("n2")), 60)  # The other tests share this cluster.


def test_without_node_or_npm_the_row_is_left_out_with_a_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    assert unary.ready() == "node and npm not found: calls from another language are left out"


def test_a_run_that_is_told_to_end_stops_what_it_started(tmp_path: Path) -> None:
    environment = {**os.environ, "KIBUBU_HOME": str(tmp_path)}
    command = [sys.executable, "-m", "cluster", "bench", "--only", "ussd", "--seconds", "600"]
    with subprocess.Popen(command, cwd=PROJECT_ROOT, env=environment, stdout=subprocess.PIPE, text=True) as run:
        assert run.stdout is not None
        home = Path(run.stdout.readline().rsplit(maxsplit=1)[-1])
        wait_for(lambda: list(home.glob("run/n*.json")), 60)
        started = [pid for path in home.glob("run/*.json") if (pid := processes.find_process(path)) is not None]
        run.terminate()
        assert run.wait(60) != 0
    assert started
    assert not any(process.is_running() for process in started)
    assert not home.exists()
