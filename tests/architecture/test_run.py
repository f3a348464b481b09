"""tests/run leaves no test out, and a failure in any of its lanes is its own."""

import itertools
import os
import re
import subprocess
from pathlib import Path

import pytest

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
    lanes = (tmp_path / "lanes").read_text().splitlines()
    paths = set(re.findall(r"tests/\S+", " ".join(lanes)))
    assert all((RUN.parents[1] / path).exists() for path in paths)
    for path in (*paths, "tests/any_other"):
        for marks in itertools.product(["(long)"], ["cluster", "not cluster"], ["unhurried", "not unhurried"]):
            assert sum(takes(lane, path, set(marks)) for lane in lanes) == 1


def takes(lane, path, marks):
    options, _, expression = lane.rpartition(" -m ")
    named = [word for word in options.split() if word.startswith("tests/")] or [path]
    return path in named and f"--ignore={path}" not in options.split() and set(expression.split(" and ")) <= marks


@pytest.mark.parametrize("lane", ["not?unhurried", "unhurried?and?not?cluster", "--ignore=*", "loadfile*"])
@pytest.mark.parametrize("status", [1, 139])
def test_a_failure_or_a_crash_fails_the_run(tmp_path, lane, status):
    assert run(tmp_path, lane, status) == 1
