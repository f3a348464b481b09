"""Reads the fraud check's decisions from the leader's metrics, because a reply gives only the transfer's status."""

from __future__ import annotations

from collections import Counter

from prometheus_client.parser import text_string_to_metric_families

from kibubu_client.proxies import open_cluster_url
from kibubu_shared.admin.layout import Layout

DECIDED = "decided: "
_COUNTED = {"kibubu_fraud_decisions": (DECIDED, "decision"), "kibubu_fraud_misses": ("sidecar: ", "reason")}
_TIMEOUT_S = 10.0


def decisions(layout: Layout, node_id: str) -> Counter[str]:
    """Return the counts of decisions and of sidecar failures since the node started. Raises OSError."""
    url = f"http://{layout.metrics_address(node_id)}/metrics"
    found: Counter[str] = Counter()
    with open_cluster_url(url, timeout_s=_TIMEOUT_S) as answer:
        for family in text_string_to_metric_families(answer.read().decode()):
            word, label = _COUNTED.get(family.name, ("", ""))
            for one in family.samples:
                if word and one.name == f"{family.name}_total":
                    found[f"{word}{one.labels[label]}"] += int(one.value)
    return +found
