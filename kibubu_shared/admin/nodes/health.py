"""Probes a cluster's processes, finds its nodes' problems and differing settings, and suggests remedies."""

from __future__ import annotations

import socket
import ssl
import time
import urllib.error
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc
from kibubu.admin.v1 import admin_pb2, admin_pb2_grpc
from kibubu.admin.v1.admin_pb2 import GetStatusResponse

from kibubu_client.channels import COMMAND_TO_NODE, COMMAND_TO_SIDECAR, Callee, name_of
from kibubu_client.errors import KibubuError
from kibubu_client.proxies import open_cluster_url
from kibubu_shared.admin import progress
from kibubu_shared.admin.access.certificates import TlsPaths
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.layout import CONNECTORS, EDGE, FRAUD, PROMETHEUS, REVIEW, SIMULATOR, SMS, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.progress import Say
from kibubu_shared.process.settings import host_and_port

_PROBE_TIMEOUT_S = 1.0
_POLL_S = 0.1


def is_serving(caller: Caller, address: str, callee: Callee = COMMAND_TO_NODE) -> bool:
    try:
        answer = health_pb2_grpc.HealthStub(caller.channel(address, callee)).Check(
            health_pb2.HealthCheckRequest(), timeout=_PROBE_TIMEOUT_S
        )
    except grpc.RpcError:
        return False
    return bool(answer.status == health_pb2.HealthCheckResponse.SERVING)


def node_status(caller: Caller, address: str, *, timeout_s: float = _PROBE_TIMEOUT_S) -> GetStatusResponse | None:
    """Return a node's status, or None if it does not answer."""
    request = admin_pb2.GetStatusRequest()
    try:
        return caller.one(address, lambda c: admin_pb2_grpc.AdminServiceStub(c).GetStatus, request, timeout_s=timeout_s)
    except KibubuError:
        return None


def find_leader(caller: Caller, layout: Layout, *, timeout_s: float = _PROBE_TIMEOUT_S) -> str:
    """Return the ID of the node that claims leadership in the highest term, or "" if none does."""
    found = {one: node_status(caller, layout.api_address(one), timeout_s=timeout_s) for one in layout.node_ids}
    claims = [(status.term, node_id) for node_id, status in found.items() if status and status.role == "leader"]
    return max(claims)[1] if claims else ""


def answers_http(url: str) -> bool:
    try:
        with open_cluster_url(url, timeout_s=_PROBE_TIMEOUT_S) as answer:
            return 200 <= int(answer.status) < 300
    except urllib.error.URLError, OSError, ValueError:
        return False


def listens(address: str) -> bool:
    try:
        with socket.create_connection(host_and_port(address), timeout=_PROBE_TIMEOUT_S):
            return True
    except OSError:
        return False


def proves_role(address: str, role: str, tls: TlsPaths) -> bool:
    """Return whether the server at this address presents a certificate for the given role."""
    context = ssl.create_default_context(cafile=str(tls.ca))
    context.load_cert_chain(tls.cert, tls.key)
    context.set_alpn_protocols(["h2"])
    try:
        with (
            socket.create_connection(host_and_port(address), timeout=_PROBE_TIMEOUT_S) as connection,
            context.wrap_socket(connection, server_hostname=name_of(role)),
        ):
            return True
    except OSError:
        return False


def checks(layout: Layout, caller: Caller, *, prometheus: bool, sms: bool = False) -> dict[str, Callable[[], bool]]:
    """Return a health check for each process, and one that passes when a leader is elected."""
    result = {FRAUD: lambda: is_serving(caller, layout.fraud_address, COMMAND_TO_SIDECAR)}
    for node_id in layout.node_ids:
        result[node_id] = partial(is_serving, caller, layout.api_address(node_id))
    result["leader"] = lambda: bool(find_leader(caller, layout))
    result[EDGE] = lambda: listens(layout.edge_address)
    if sms:
        result[SMS] = lambda: listens(layout.metrics_address(SMS))
        result[REVIEW] = lambda: answers_http(f"http://{layout.review_address}/healthz")
    if SIMULATOR in layout.services:
        result[SIMULATOR] = lambda: listens(layout.simulator_address)
        result[CONNECTORS] = lambda: listens(layout.connector_address)
    if prometheus:
        result[PROMETHEUS] = lambda: answers_http(f"http://{layout.prometheus_address}/-/ready")
    return result


def wait_healthy(
    wanted: Mapping[str, Callable[[], bool]], timeout_s: float, ended: Callable[[str], bool]
) -> dict[str, str]:
    """Wait until every check has passed once. Return the checks that did not, each with the reason."""
    open_checks = dict(wanted)
    deadline_s = time.monotonic() + timeout_s
    with progress.bar("starting", len(wanted)) as bar:
        while open_checks := {name: check for name, check in open_checks.items() if not check()}:
            gone = {name: "its process has ended" for name in open_checks if ended(name)}
            if gone:
                return gone
            if time.monotonic() > deadline_s:
                return dict.fromkeys(open_checks, f"not healthy after {timeout_s:g} s")
            bar.done, bar.label = len(wanted) - len(open_checks), f"waiting for {', '.join(open_checks)}"
            time.sleep(_POLL_S)
    return {}


_NOT_BEGUN = "no node has a vote: a new cluster begins with `kibubu host begin`, a lost one is restored from a backup"
_DIAGNOSIS_POLL_S = 0.05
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
        time.sleep(_DIAGNOSIS_POLL_S)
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
    return [one for one in of_nodes if one is not None] or _problems_between(answered)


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


def _problems_between(found: list[GetStatusResponse]) -> list[NodeProblem]:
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


def setting_lines(found: Mapping[str, GetStatusResponse | None]) -> list[str]:
    """Return one line for each setting that differs, naming the nodes, for `kibubu status`."""
    return setting_differences({node_id: status.settings for node_id, status in found.items() if status is not None})


def setting_differences(digests_of: Mapping[str, Mapping[str, str]]) -> list[str]:
    """Compare each node's digests of its settings. A node that lacks a setting runs an older release and is ignored."""
    lines = []
    for name in sorted({name for settings in digests_of.values() for name in settings}):
        groups: dict[str, list[str]] = {}
        for node_id, settings in digests_of.items():
            if name in settings:
                groups.setdefault(settings[name], []).append(node_id)
        if len(groups) > 1:
            most, *others = sorted(groups.values(), key=len, reverse=True)
            odd = " and ".join(", ".join(one) for one in others)
            lines.append(
                f"setting {name} differs between {odd} and {', '.join(most)}: it must be the same on all nodes"
            )
    return lines
