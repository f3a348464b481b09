"""The platform simulation's workloads and invariants, on real nodes."""

import json
import os
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from cluster.chaos.command import chaos
from cluster.chaos.scenarios import forbidden
from kibubu_shared.admin.layout import Layout
from tests.simulation.platform.people import HOUR_NS
from tests.simulation.platform.real_cluster import SharedClock, run
from tests.turns import on_turn

SEED = 7


@pytest.fixture
def home(tmp_path):
    for reason in forbidden(["shim"]):
        pytest.skip(reason)
    return tmp_path


@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.timeout(400)
def test_products_keep_every_invariant_when_the_leader_is_killed(home):
    command = [Path(sys.executable).with_name("kibubu"), "chaos", "--platform", "--kills=1", f"--seed={SEED}", "-ojson"]
    done = subprocess.run(
        command, cwd=home, env=os.environ | {"KIBUBU_HOME": str(home)}, stdout=subprocess.PIPE, check=False
    )
    printed = json.loads(done.stdout)
    assert (printed["problems"], printed["ok"], done.returncode) == ([], True, 0)
    assert printed["report"]["events"].keys() >= {"leader killed", "legal freeze lifted", "interest paid"}
    assert all((home / one).stat().st_size for one in printed["files"])


@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.timeout(400)
@on_turn(1)
def test_fault_planted_in_the_nodes_is_found(home):
    problems = run(Layout(home=home, port_base=0), SEED, 0, canary="operator_lifts_legal_freeze")["problems"]
    assert "during a legal freeze" in problems[0]


def test_clock_jumps_to_the_start_of_an_hour_so_that_midnight_is_far(monkeypatch):
    control = SimpleNamespace(clock_offset_ns=0)
    monkeypatch.setattr(time, "time_ns", lambda: 21 * HOUR_NS - 1)
    SharedClock({"n1": SimpleNamespace(control=control)}).advance(24)
    assert time.time_ns() + control.clock_offset_ns == 44 * HOUR_NS


@pytest.mark.parametrize("option", ["--scenario=calm", "--seconds=30", "--stored=1", "--think-ms=0"])
def test_options_of_the_other_traffic_are_refused(option):
    assert "--platform: cannot be combined" in CliRunner().invoke(chaos, ["--platform", option]).output
