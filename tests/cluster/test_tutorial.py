"""The tutorial's commands run on a new cluster, and print the amounts that the page shows."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import pytest

from cluster.operations import lifecycle
from cluster.packages import ensure_packages
from kibubu_shared.admin.layout import PROJECT_ROOT, Layout, free_port_base
from tests.cluster.first_steps import output_of, pasted

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(600)]

STEP = re.compile(r"```sh\n(.*?)```(?:\s*```text\n(.*?)```)?", re.DOTALL)
AMOUNT = re.compile(r"-?\d[\d,]*\.\d\d\b")
RECEIPT = re.compile(r"\b[A-Z][A-Z0-9]{9}\b")
LEADER = re.compile(r"\b(n\d)\W+leader\b")


def test_a_reader_can_follow_the_tutorial(tmp_path: Path) -> None:
    ensure_packages()
    layout = Layout(home=tmp_path / "home", port_base=free_port_base())
    (tmp_path / ".venv").symlink_to(sys.prefix)
    page = (PROJECT_ROOT / "docs" / "tutorial.md").read_text(encoding="utf-8")
    page = re.sub(r":71(\d\d)", lambda port: f":{layout.port_base + int(port[1])}", page)
    page = re.sub(r"make (up|down)", r"kibubu \1", page)
    own_values: dict[str, str] = {}  # the page's receipts and leader, and those of this run
    leaders: list[str] = []
    try:
        for commands, shown in STEP.findall(page):
            script = re.sub(r"\w+", lambda word: own_values.get(word[0], word[0]), commands)
            with pasted(f"set -e\n{script}", layout, tmp_path) as shell:
                printed = output_of(shell, timeout_s=300)
            if not shown:
                continue
            assert AMOUNT.findall(printed) == AMOUNT.findall(shown), printed
            for sample, receipt in zip(RECEIPT.findall(shown), RECEIPT.findall(printed), strict=True):
                assert own_values.setdefault(sample, receipt) == receipt, printed
            for sample, leader in zip(LEADER.findall(shown), LEADER.findall(printed), strict=True):
                own_values.setdefault(sample, leader)
                leaders.append(leader)
    finally:
        lifecycle.down(layout, lambda _: None)
    before_the_kill, after_the_kill = leaders
    assert after_the_kill != before_the_kill
