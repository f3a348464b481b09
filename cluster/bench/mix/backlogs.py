"""Reads from the processes' metrics how much of the work that follows payments is still to be done."""

from __future__ import annotations

import asyncio
import json
import re
import time
from contextlib import suppress
from typing import NamedTuple

from cluster.bench.memory import largest, node_memory
from kibubu_client.proxies import open_cluster_url
from kibubu_shared.admin.layout import REVIEW, SMS, Layout

DRAIN_S_MAX, _POLL_S, _TIMEOUT_S = 300.0, 0.5, 10.0


class Backlogs(NamedTuple):
    outgoing: int  # payments that a partner has not yet settled, including those in review
    in_review: int
    sms: int  # unsent messages and unread log entries
    console_as_of_s: float  # the time up to which the index and the compliance worker have every event
    node_bytes: int  # the anonymous memory of the largest node
    is_complete: bool  # false if a process has not reported its backlog, as during an election

    def line(self) -> str:
        lag_s = time.time() - self.console_as_of_s
        return (
            f"{self.outgoing:,} outgoing payments, {self.sms:,} messages and log entries for SMS, "
            f"the console {lag_s:.0f} s behind; the largest node uses {self.node_bytes >> 20:,} MiB"
        )


def read_backlogs(layout: Layout) -> Backlogs:
    nodes, sms, console = "", _metrics(layout, SMS), _metrics(layout, REVIEW)
    for node_id in layout.node_ids:
        with suppress(OSError):  # It may have been killed.
            nodes += _metrics(layout, node_id)
    outgoing = _values(nodes, "kibubu_outgoing_payments")
    unsent = _values(sms, "kibubu_sms_(?:feed_lag_entries|queue_length)")
    return Backlogs(
        int(sum(outgoing)),
        int(sum(_values(nodes, 'kibubu_outgoing_payments{.*"needs_review"}'))),
        int(sum(unsent)),
        min(_values(console, "kibubu_review_(?:index|compliance)_timestamp_seconds"), default=0.0),
        largest(node_memory(layout)).anonymous_bytes,
        bool(outgoing and unsent),
    )


async def drain(layout: Layout) -> Backlogs:
    """Wait for the partners, and then for every reader of the change feed. Raises TimeoutError."""
    settled_s = time.time()
    async with asyncio.timeout(DRAIN_S_MAX):
        while True:
            await asyncio.sleep(_POLL_S)
            left = await asyncio.to_thread(read_backlogs, layout)
            if not left.is_complete or left.outgoing > left.in_review:
                settled_s = time.time() + _POLL_S
            elif not left.sms and left.console_as_of_s >= settled_s:
                return left


def provider_requests(layout: Layout) -> int:
    """Return how many orders the simulated providers have received, including duplicates."""
    with open_cluster_url(f"http://{layout.simulator_address}/", timeout_s=_TIMEOUT_S) as answer:
        return int(json.load(answer)["order_requests"])


def _metrics(layout: Layout, name: str) -> str:
    with open_cluster_url(f"http://{layout.metrics_address(name)}/metrics", timeout_s=_TIMEOUT_S) as answer:
        return str(answer.read().decode())


def _values(metrics: str, name: str) -> list[float]:
    return [*map(float, re.findall(rf"^{name}(?:{{.*}})? (\S+)$", metrics, re.MULTILINE))]
