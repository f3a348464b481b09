"""Generates the manual's pages of metrics and alerts from the source code and the Prometheus rules."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from tests.cluster.grafana.dashboard import rules

ROOT = Path(__file__).resolve().parents[2]
_PROCESSES = {
    "node": "Node",
    "ussd_edge": "USSD edge, SMPP bridge and SMS outbox",
    "api_edge": "API edge",
    "connectors": "Connector",
    "fraud": "Fraud sidecar",
    "console": "Console",
    "cluster/publishing": "Publisher of the change feed",
    "kibubu_shared/process": "All processes",
}
_CONSTRUCTOR = re.compile(r"(counter|gauge|histogram)(?:metricfamily)?", re.IGNORECASE)
_METRICS_INTRODUCTION = """\
# Metrics

This page lists Kibubu's Prometheus metrics. It is generated from the code. [Monitoring](../operate/monitoring.md)
explains how to collect them.

Every process serves its metrics at `/metrics` on its `listen.metrics` address:

```
curl -s http://127.0.0.1:7113/metrics | grep '^kibubu_raft_role'
```
```text
kibubu_raft_role{role="leader"} 0.0
kibubu_raft_role{role="follower"} 1.0
kibubu_raft_role{role="candidate"} 0.0
```

Every node counts every applied transfer, so take the maximum of `kibubu_transfers_total` over the nodes, not the sum.
"""
_ALERTS_INTRODUCTION = """\
# Alerts

This page lists Kibubu's alerts, with what each one means and what to do. It is generated from
`cluster/prometheus/kibubu.rules.yml`, which has the exact conditions. Page somebody for every critical alert.
See also [Monitoring](../operate/monitoring.md) and [Troubleshooting](../operate/troubleshooting.md).

Words in capitals, such as NODE, stand for the alert's labels, and N stands for its value.

| Alert | Severity | Meaning | What to do |
|---|---|---|---|
"""


def metrics() -> str:
    lines = [_METRICS_INTRODUCTION]
    for package, title in _PROCESSES.items():
        sources = (path.read_text(encoding="utf-8") for path in (ROOT / package).rglob("*.py"))
        rows = sorted(row for source in sources if '"kibubu_' in source for row in _metric_rows(ast.parse(source)))
        lines += [f"## {title}", "", "| Metric | Type | Labels | Meaning |", "|---|---|---|---|", *rows, ""]
    return "\n".join(lines)


def _metric_rows(module: ast.AST) -> Iterator[str]:
    """Finds each constructor that is given a metric's name, directly or by a loop over tuples."""
    for node in ast.walk(module):
        if isinstance(node, ast.Call) and _type_of(node):
            yield from _row(node, _strings(node.args), [])
        elif isinstance(node, ast.For) and isinstance(node.iter, ast.Tuple):
            for call in (inner for inner in ast.walk(node) if isinstance(inner, ast.Call) and _type_of(inner)):
                for values in (_strings(one.elts) for one in node.iter.elts if isinstance(one, ast.Tuple)):
                    yield from _row(call, values[:2], values[2:])


def _type_of(call: ast.Call) -> str:
    found = _CONSTRUCTOR.fullmatch(ast.unparse(call.func))
    return found[1].lower() if found else ""


def _strings(nodes: list[ast.expr]) -> list[str]:
    return [node.value for node in nodes if isinstance(node, ast.Constant) and isinstance(node.value, str)]


def _row(call: ast.Call, name_and_help: list[str], further_labels: list[str]) -> Iterator[str]:
    if name_and_help and name_and_help[0].startswith("kibubu_"):
        name, meaning = name_and_help
        lists = [one for one in (*call.args, *(named.value for named in call.keywords)) if isinstance(one, ast.List)]
        labels = ", ".join(f"`{label}`" for one in lists for label in (*_strings(one.elts), *further_labels))
        suffix = "_total" if _type_of(call) == "counter" else ""
        yield f"| `{name}{suffix}` | {_type_of(call)} | {labels} | {meaning}. |"


def alerts() -> str:
    rows = []
    for rule in sorted((rule for rule in rules() if "alert" in rule), key=lambda rule: rule["alert"]):
        summary = re.sub(r"\{\{ \$labels\.(\w+) \}\}", lambda found: found[1].upper(), rule["annotations"]["summary"])
        summary = re.sub(r"\{\{ \$value.*?\}\}", "N", summary)
        runbook = re.sub(r"docs/(\S+\.md)", r"[\1](../\1).", rule["annotations"]["runbook"])
        rows.append(f"| `{rule['alert']}` | {rule['labels']['severity']} | {summary} | {runbook} |\n")
    return _ALERTS_INTRODUCTION + "".join(rows)
