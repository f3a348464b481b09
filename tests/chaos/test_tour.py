"""One fault of every kind on a real cluster; each is a test of its own, so that the report says which of them ran."""

from __future__ import annotations

import json
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from cluster.chaos.run import run_chaos
from cluster.chaos.saved_run import load
from cluster.chaos.scenarios import TOUR, FaultPlan, forbidden, scenarios
from cluster.chaos.testbed import open_testbed
from kibubu_shared.admin.layout import Layout
from tests.turns import on_turn

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(400)]
ROOT = Path(__file__).resolve().parents[2]


@dataclass(frozen=True, slots=True)
class Tour:
    folder: Path
    report: dict[str, Any]
    printed: str
    returned: int


@pytest.fixture(scope="module")
def tour(tmp_path_factory: pytest.TempPathFactory) -> Tour:
    home = tmp_path_factory.mktemp("tour")
    command = [Path(sys.executable).with_name("kibubu"), "chaos", "--scenario", "tour", "--seconds", "8"]
    load = ["--think-ms", "80"]  # The default fills two slow processors, so a restarted node needs long to catch up.
    done = subprocess.run(
        [*command, *load, "--output", home / "results"], cwd=ROOT, capture_output=True, text=True, check=False,
        env={"KIBUBU_HOME": str(home), "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"},
    )  # fmt: skip
    assert (home / "results").is_dir(), done.stdout + done.stderr
    (folder,) = (home / "results").iterdir()
    report = json.loads((folder / "report.json").read_text(encoding="utf-8"))
    return Tour(folder, report, done.stdout + done.stderr, done.returncode)


@pytest.mark.parametrize("fault", TOUR)
def test_the_cluster_survives(tour: Tour, fault: str) -> None:
    if fault in tour.report["skipped"]:
        pytest.skip(f"{fault} did not run: {tour.report['skipped'][fault]}")
    (event,) = (event for event in tour.report["events"] if event["fault"] == fault)
    assert event["recovered_ns"] > event["healed_ns"] > event["started_ns"]


def test_nothing_was_lost_and_nothing_was_wrong(tour: Tour) -> None:
    assert tour.returned == 0, tour.printed
    assert tour.report["problems"] == []
    assert tour.report["acknowledged"] > 1_000
    assert tour.report["reads"] > 100
    assert "nothing lost, nothing twice, money conserved, hashes agree" in tour.printed


def test_the_history_is_saved_and_can_be_judged_again(tour: Tour, tmp_path: Path) -> None:
    assert (tour.folder / "timeline.png").stat().st_size > 1_000
    again = judged_again(tour.folder / "history.npz")
    assert again.returncode == 0, again.stdout + again.stderr
    assert "attempts and events of payments" in again.stdout
    whole = dict(np.load(tour.folder / "history.npz"))
    np.savez(tmp_path / "log.npz", **(whole | {"log_n2": whole["log_n2"][:-1]}))
    found = judged_again(tmp_path / "log.npz")
    assert (found.returncode, "the nodes do not have the same log" in found.stderr) == (1, True)
    assert len(load(tour.folder / "history.npz").transfers.operations) == tour.report["sent"]


def test_one_told_payment_that_is_changed_in_the_file_is_found(tour: Tour, tmp_path: Path) -> None:
    whole = dict(np.load(tour.folder / "history.npz"))
    at = int(np.flatnonzero(whole["told.receipt"] != "")[0])
    told = whole["told.amount_minor"].copy()
    told[at] += 1
    np.savez(tmp_path / "told.npz", **(whole | {"told.amount_minor": told}))
    found = judged_again(tmp_path / "told.npz")
    assert found.returncode == 1
    assert "the answer about a payment differs from the log" in found.stderr
    np.savez(tmp_path / "paid.npz", **(whole | {"moved.numbers": whole["moved.numbers"] + [0, 1]}))
    found = judged_again(tmp_path / "paid.npz")
    assert found.returncode == 1
    assert "moved 2 times, must be 1" in found.stderr


def judged_again(file: Path) -> subprocess.CompletedProcess[str]:
    program = Path(sys.executable).with_name("kibubu")
    return subprocess.run([program, "chaos", "--check", file], capture_output=True, text=True, check=False)


@pytest.mark.skipif(bool(forbidden(("shim", "volumes"))), reason="; ".join(forbidden(("shim", "volumes"))))
@on_turn(1)
def test_disks_that_lie_about_syncs_are_found(tmp_path: Path) -> None:
    """The canary: acknowledged transfers are gone on all nodes, and the chaos run must report it."""
    (lying,) = scenarios()["lying-disks"].faults
    here = Layout(home=tmp_path, port_base=0)
    with open_testbed(here, lying.needs, print) as testbed:
        report, _ = run_chaos(testbed, "lying-disks", FaultPlan((lying,), seconds=1.0, strikes=1), 1, print)
    found = "\n".join(report.problems)
    assert "an acknowledged transfer is not in the log" in found or "did not come back" in found, found


def test_an_unknown_scenario_is_named() -> None:
    program = Path(sys.executable).with_name("kibubu")
    done = subprocess.run([program, "chaos", "--scenario", "rain"], capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "--scenario 'rain': not one of those that --list shows" in done.stderr
