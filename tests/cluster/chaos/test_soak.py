"""A short soak: every process and every kind of traffic, with kills, backups and verification."""

from __future__ import annotations

import asyncio

import pytest

from cluster.chaos.run import run_chaos
from cluster.chaos.scenarios import SOAK, FaultPlan, chosen
from cluster.chaos.soak import journeys
from cluster.chaos.soak.scenario import MEMORY, OPEN_FILES, SERVICES, UNUSED_SPACE
from cluster.chaos.soak.traffic import STANDING_PAYERS
from cluster.chaos.testbed import open_testbed
from cluster.setup import edges, products
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.layout import Layout

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(900)]


@pytest.mark.alone
def test_nothing_is_lost_or_doubled_when_everything_runs_at_once(tmp_path) -> None:
    choice = chosen((SOAK,))
    if choice.skipped:
        pytest.skip(choice.skipped[SOAK])
    with open_testbed(Layout(home=tmp_path, port_base=0), choice.needs, print) as testbed:
        report, _ = run_chaos(testbed, SOAK, FaultPlan(choice.faults, seconds=10.0), 1, print, think_s=0.2)
    assert report.problems == []
    killed = {f"{name}-killed" for name in ("node", *SERVICES)}
    assert {event.fault for event in report.events} == {*killed, "next-day", "backup", "verify"}
    assert report.soak["standing orders paid"] >= len(STANDING_PAYERS)
    assert min(report.soak[kind] for kind in ("payouts completed", "bills paid", "bills returned")) > 0
    assert min(report.soak[kind] for kind in ("savings", "overdrafts", "fraud reports", "float movements")) > 0
    assert min(report.payments["ussd moved"], report.payments["api moved"]) > 0
    for resource in (MEMORY, OPEN_FILES, UNUSED_SPACE):
        assert any(line.startswith(f"n1, {resource}") for line in report.levels)


def test_the_journeys_find_a_payment_that_is_made_twice(tmp_path, monkeypatch) -> None:
    with open_testbed(Layout(home=tmp_path, port_base=0), (), print) as bed, operator_caller(bed.layout) as caller:
        edges.prepare_api_edge(bed.layout, with_sandbox=False)  # for its certificate
        products.seed_savings_and_orders(caller)
        products.seed_overdraft(caller)
        taken = journeys.ProductJourneys(bed.layout, caller)
        taken.day, pay = 1, taken._pay
        monkeypatch.setattr(taken, "_pay", lambda *given, **fields: pay(*given, **fields) and pay(*given, **fields))
        monkeypatch.setattr(journeys, "RECOVERY_WAIT_S", 0.5)
        asyncio.run(asyncio.wait_for(taken.run(), 60))
    (problem,) = taken.problems
    assert problem.startswith("savings, round 0: the available money of 254748000001 is 8000000 instead of 9000000")
