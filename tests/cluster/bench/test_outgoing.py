"""The benchmark of outgoing payments runs on a real cluster, and checks that each payment was sent once."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.bench.outgoing import measure_outgoing
from cluster.bench.workloads import Timing
from cluster.harness.temporary_cluster import temporary_cluster
from kibubu_shared.admin.layout import Layout
from tests.turns import on_turn

pytestmark = [pytest.mark.cluster, pytest.mark.long, pytest.mark.timeout(600), on_turn(0)]


def test_payments_are_charged_while_another_provider_hangs(tmp_path: Path) -> None:
    with temporary_cluster(Layout(home=tmp_path, port_base=7_100), "bench", print) as layout:
        rows = measure_outgoing(layout, Timing(4, 1), print, customers=1_000)
    assert [(one.has_hanging_provider, one.per_second > 0) for one in rows] == [(False, True)] * 2 + [(True, True)] * 2
    assert all(one.cpu_us_by_role["connector"] > 0 for one in rows)
