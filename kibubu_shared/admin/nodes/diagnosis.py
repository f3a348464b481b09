"""Finds the problems of a cluster's nodes and suggests remedies, for `kibubu status`, `restart` and `up`."""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass

from kibubu.admin.v1.admin_pb2 import GetStatusResponse

from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import node_status
from kibubu_shared.admin.progress import Say

_NOT_BEGUN = "no node has a vote: a new cluster begins with `kibubu host begin`, a lost one is restored from a backup"
_POLL_S = 0.05
_USUAL_LAG_S = 0.1  # Healthy followers of a busy leader apply an entry within this time (docs/internals/consensus.md).
_REPORT_AFTER_S, _REPORT_EVERY_S = 3.0, 10.0  # an ordinary restart takes a second or two, and is not reported


@dataclass(frozen=True, slots=True)
class NodeProblem:
    text: str
    passes: bool = True  # True if it may clear by itself; False if an operator must act.

    def __str__(self) -> str:
        return self.text


def wait_for_healthy_nodes(
    layout: Layout, caller: Caller, timeout_s: float, say: Say = lambda line: None
) -> list[NodeProblem]:
    """Wait until all nodes are healthy, and return the problems that remain at the timeout.

    Returns immediately if a problem needs an operator.
    """
    began_s = time.monotonic()
    reported_s = began_s + _REPORT_AFTER_S - _REPORT_EVERY_S
    while left := node_problems(layout, caller):
        now_s = time.monotonic()
        if now_s >= began_s + timeout_s or not all(one.passes for one in left):
            return left
        if now_s >= reported_s + _REPORT_EVERY_S:
            reported_s = now_s
            say(f"waiting: {'; '.join(map(str, left))}")
        time.sleep(_POLL_S)
    return []


def node_problems(layout: Layout, caller: Caller) -> list[NodeProblem]:
    """Return the nodes' problems.

    The list is empty if every node votes, has free disk space, is connected to the others, follows the same leader, and
    has applied everything that was committed when this call began.
    """
    committed = max((status.commit_position for status in node_statuses(layout, caller).values() if status), default=0)
    found = node_statuses(layout, caller)
    if behind := [node_id for node_id, status in found.items() if status and status.applied_position < committed]:
        time.sleep(_USUAL_LAG_S)
        found |= {node_id: node_status(caller, layout.api_address(node_id)) for node_id in behind}
    if has_not_begun(found):
        return [NodeProblem(_NOT_BEGUN, passes=False)]
    of_nodes = [_of_node(layout, node_id, status, committed) for node_id, status in found.items()]
    answered = [status for status in found.values() if status is not None]
    return [one for one in of_nodes if one is not None] or _between(answered)


def has_not_begun(found: Mapping[str, GetStatusResponse | None]) -> bool:
    return all(status is not None and not status.voter and not status.term for status in found.values())


def node_statuses(layout: Layout, caller: Caller) -> dict[str, GetStatusResponse | None]:
    return {node_id: node_status(caller, layout.api_address(node_id)) for node_id in layout.node_ids}


def _of_node(layout: Layout, node_id: str, status: GetStatusResponse | None, committed: int) -> NodeProblem | None:
    if status is None:
        return _of_process(layout, node_id)
    if status.role == "stuck":
        return NodeProblem(f"{node_id} makes no progress: its disk hangs")
    if status.storage in ("low", "full"):
        return NodeProblem(f"{node_id} has no room for new payments: free some space on its disk", passes=False)
    if not status.voter:
        return NodeProblem(f"{node_id} has no vote: its disk was lost, and it has not caught up yet")
    if status.applied_position < committed:
        return NodeProblem(f"{node_id} is behind by {committed - status.applied_position:,} of the log's entries")
    return None


def _of_process(layout: Layout, node_id: str) -> NodeProblem:
    if not layout.is_local:
        address = layout.api_address(node_id)
        return NodeProblem(f"{node_id} does not answer at {address}: see `journalctl -u kibubu-node` on its host")
    pid_file = layout.pid_file(node_id)
    if processes.find_process(pid_file) is None:
        return NodeProblem(f"{node_id} does not run: `{command_name()} start {node_id}`", passes=False)
    if processes.is_paused(pid_file):
        return NodeProblem(f"{node_id} is paused: `{command_name()} resume {node_id}`", passes=False)
    return NodeProblem(f"{node_id} is running, but does not answer yet ({layout.log_file(node_id)})")


def _between(found: list[GetStatusResponse]) -> list[NodeProblem]:
    others = len(found) - 1
    alone = [
        NodeProblem(f"{status.node_id} is connected to {status.peers_connected} of {others} other nodes")
        for status in found
        if status.peers_connected != others
    ]
    leaders = {status.leader_id for status in found}
    return alone or (
        [] if len(leaders) == 1 and "" not in leaders else [NodeProblem("the nodes do not agree on a leader")]
    )
