"""The fraud sidecar dies and hangs under load: no transfer is lost, none waits beyond its deadline, and the log says of
each whether a model has seen it."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from cluster.chaos.run import CLIENT_DEADLINE_S, run_chaos
from cluster.chaos.scenarios import FaultPlan, scenarios
from cluster.chaos.testbed import open_testbed
from kibubu_shared.admin.layout import Layout
from node.ledger.statuses import FraudDecision

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(400)]


def test_every_transfer_is_answered_while_the_sidecar_is_away(tmp_path: Path) -> None:
    faults = scenarios()["sidecar"].faults
    with open_testbed(Layout(home=tmp_path, port_base=0), frozenset(), print) as testbed:
        report, saved = run_chaos(testbed, "sidecar", FaultPlan(faults, seconds=6.0), 1, print)
    assert report.problems == []
    assert {event.fault for event in report.events} == {"sidecar-killed", "sidecar-stopped"}
    assert (report.surely_not, report.unknown) == (0, 0)
    assert {way for way, waits in report.payment_waits.items() if waits.count} == {"api", "ussd"}
    longest_ms = max(
        waits.longest_ms for waits in (report.payment_waits["api"], *(one.waits for one in report.figures))
    )
    assert 0 < longest_ms < CLIENT_DEADLINE_S * 1_000
    assert any("payments waited: api p50 " in line for line in report.lines())
    log = next(iter(saved.transfers.logs.values()))
    decisions = np.bincount(log["decision"], minlength=6)
    assert decisions[FraudDecision.ALLOW] > 100
    assert decisions[FraudDecision.ALLOW_UNSCORED] > 100
    assert decisions[FraudDecision.NOT_SCORED] > 100  # an operator's own
