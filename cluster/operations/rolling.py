"""Restart the nodes one after the other while payments go on: followers first, and the leader, which hands its lead
over, last. The next one goes only when all are well."""

from __future__ import annotations

import time
from collections.abc import Sequence

from cluster.calls import Caller
from cluster.layout import Layout
from cluster.operations import processes
from cluster.operations.health import find_leader
from cluster.operations.lifecycle import ClusterError, start_service
from cluster.operations.wellness import wait_well
from cluster.progress import Say

CAUGHT_UP_TIMEOUT_S = 180.0


def restart(layout: Layout, caller: Caller, nodes: Sequence[str], say: Say) -> None:
    """Raises ClusterError when a node is not well, before or after; the others are then left as they are."""
    _wait_all_well(layout, caller, "nothing was restarted", say)
    leader = find_leader(caller, layout)
    for node_id in sorted(nodes, key=lambda node: node == leader):
        led, began_s = node_id == find_leader(caller, layout), time.monotonic()
        try:
            processes.stop(layout.pid_file(node_id))
            start_service(layout, node_id)
        except KeyboardInterrupt:
            say(f"{node_id} was being restarted, and may not run: `kibubu start {node_id}`")
            raise
        _wait_all_well(layout, caller, f"{node_id} was restarted, and no other one after it", say)
        took_s = time.monotonic() - began_s
        say(f"restarted {node_id}{', which led' * led}: stopped, started and caught up within {took_s:.1f} s")


def _wait_all_well(layout: Layout, caller: Caller, so_far: str, say: Say) -> None:
    left = wait_well(layout, caller, CAUGHT_UP_TIMEOUT_S, say)
    if left:
        raise ClusterError(f"{'; '.join(map(str, left))} ({so_far})")
