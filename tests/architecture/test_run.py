"""tests/run leaves no test out, and a failure in any of its lanes is its own."""

import itertools
import os
import subprocess
from pathlib import Path

import pytest

from tests import lanes
from tests.turns import TURNS, in_turns

RUN = Path(__file__).parents[1] / "run"


def run(folder, lane="nothing", status=1):
    """With a Python that notes its arguments, and ends with `status` where they end with this shell pattern."""
    python = folder / "python"
    python.write_text(f'#!/bin/sh\necho "$*" >> lanes\ncase "$*" in *{lane}) exit {status};; esac\n')
    python.chmod(0o700)
    return subprocess.run(
        [RUN, python, "long"], cwd=folder, env=os.environ | {"TMPDIR": str(folder)}, check=False
    ).returncode


def test_each_test_is_in_one_lane(tmp_path):
    assert run(tmp_path) == 0
    commands = (tmp_path / "lanes").read_text().splitlines()
    assert not [one for one in commands if "tests/" in one], "markers alone choose a lane's tests"
    for marks in itertools.product(["(long)"], *([one, f"not {one}"] for one in lanes.SMALL_LANES)):
        assert sum(set(one.rpartition(" -m ")[2].split(" and ")) <= set(marks) for one in commands) == 1


def test_the_lanes_name_only_existing_tests():
    named = (*lanes.ONLY_COMPUTE, *lanes.INSTALLING, lanes.DAYS, lanes.SEEDS)
    assert [path for path in named if not (RUN.parents[1] / path).exists()] == []


def test_the_days_of_one_database_go_to_one_worker():
    days = ("test_a.py::test[sqlite]", "test_b.py::test[sqlite-1]", "test_a.py::test[postgresql]")
    first, second, third = (lanes.group_of(lanes.DAYS + one) for one in days)
    assert first == second != third


@pytest.mark.parametrize("lane", ["not?unhurried", "unhurried?and?not?cluster", "and?alone", "loadfile*"])
@pytest.mark.parametrize("status", [1, 139])
def test_a_failure_or_a_crash_fails_the_run(tmp_path, lane, status):
    assert run(tmp_path, lane, status) == 1


def running_on(turn, count, monkeypatch):
    monkeypatch.setenv("TESTS_TURN", str(turn))
    return [one.values[0] for one in in_turns(range(count)) if not one.marks[0].args[0]]


@pytest.mark.parametrize("count", [1, 2, 3, 4, 7])
def test_every_variant_has_a_turn_and_every_turn_has_a_variant(count, monkeypatch):
    turns = [running_on(turn, count, monkeypatch) for turn in range(min(count, TURNS))]
    assert all(turns)
    assert sorted(itertools.chain(*turns)) == running_on("", count, monkeypatch) == [*range(count)]
