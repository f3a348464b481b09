"""tests/run leaves no test out, and a failure in any of its lanes is its own."""

import itertools
import subprocess
from pathlib import Path

import pytest

RUN = Path(__file__).parents[1] / "run"


def run(folder, lane="no lane", status=1):
    """With a Python that notes its marker expression, and ends with `status` in one lane."""
    python = folder / "python"
    python.write_text(
        f'#!/bin/sh\nfor last; do :; done\necho "$last" >> lanes\n[ "$last" != "(long) and {lane}" ] || exit {status}\n'
    )
    python.chmod(0o700)
    return subprocess.run([RUN, python, "long"], cwd=folder, check=False).returncode


def test_each_test_is_in_one_lane(tmp_path):
    assert run(tmp_path) == 0
    lanes = [set(line.split(" and ")) for line in (tmp_path / "lanes").read_text().splitlines()]
    for marks in itertools.product(["(long)"], ["cluster", "not cluster"], ["unhurried", "not unhurried"]):
        assert sum(lane <= set(marks) for lane in lanes) == 1


@pytest.mark.parametrize("lane", ["not cluster and not unhurried", "unhurried and not cluster", "cluster"])
@pytest.mark.parametrize("status", [1, 139])
def test_a_failure_or_a_crash_fails_the_run(tmp_path, lane, status):
    assert run(tmp_path, lane, status) == 1
