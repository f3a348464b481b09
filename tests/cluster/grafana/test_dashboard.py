"""The dashboard and the runbook lines, as far as they can be judged without a cluster."""

from __future__ import annotations

import json
import re
from collections import Counter

from cluster.setup.grafana import DASHBOARD
from kibubu_shared.admin.layout import PROJECT_ROOT
from tests.cluster.grafana.dashboard import as_json, rules


def test_the_dashboard_is_what_grafanas_builders_make() -> None:
    is_fresh = DASHBOARD.read_text(encoding="utf-8") == as_json()
    assert is_fresh, "run `python -m tests.architecture.pages`"


def test_the_panels_fill_the_page_and_none_covers_another() -> None:
    boxes = [panel["gridPos"] for panel in json.loads(DASHBOARD.read_bytes())["panels"]]
    cells = Counter((box["x"] + x, box["y"] + y) for box in boxes for x in range(box["w"]) for y in range(box["h"]))
    assert cells == Counter((x, y) for x in range(24) for y in range(len(cells) // 24))


def test_every_alert_has_a_runbook_line_whose_commands_and_pages_exist() -> None:
    commands = (PROJECT_ROOT / "docs" / "reference" / "commands.md").read_text(encoding="utf-8")
    for rule in filter(lambda rule: "alert" in rule, rules()):
        line = rule["annotations"].get("runbook", "")
        assert re.fullmatch(r"[^\n{}]{20,}", line), f"{rule['alert']} needs a runbook: one line, without templates"
        for command in re.findall(r"`(kibubu(?: [a-z][a-z-]*(?=[ `])){1,2})", line):
            assert f"# {command}\n" in commands, rule["alert"]
        for page in re.findall(r"docs/[\w/]+\.md", line):
            assert (PROJECT_ROOT / page).exists(), rule["alert"]
