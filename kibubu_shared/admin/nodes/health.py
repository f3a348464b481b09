"""Probes the processes of a cluster: gRPC health checks, the current leader, and HTTP endpoints."""

from __future__ import annotations

import socket
import ssl
import time
import urllib.error
from collections.abc import Callable, Mapping
from functools import partial

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc
from kibubu.admin.v1 import admin_pb2, admin_pb2_grpc

from kibubu_client.channels import COMMAND_TO_NODE, COMMAND_TO_SIDECAR, Callee, name_of
from kibubu_client.errors import KibubuError
from kibubu_client.proxies import open_cluster_url
from kibubu_shared.admin import progress
from kibubu_shared.admin.access.certificates import TlsPaths
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import CONNECTORS, EDGE, FRAUD, PROMETHEUS, REVIEW, SIMULATOR, SMS, Layout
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


def node_status(
    caller: Caller, address: str, *, timeout_s: float = _PROBE_TIMEOUT_S
) -> admin_pb2.GetStatusResponse | None:
    """Return a node's status, or None if it does not answer."""
    try:
        return caller.one(
            address,
            lambda c: admin_pb2_grpc.AdminServiceStub(c).GetStatus,
            admin_pb2.GetStatusRequest(),
            timeout_s=timeout_s,
        )
    except KibubuError:
        return None


def find_leader(caller: Caller, layout: Layout) -> str:
    """Return the ID of the node that claims leadership in the highest term, or "" if none does."""
    best: tuple[int, str] = (-1, "")
    for node_id in layout.node_ids:
        status = node_status(caller, layout.api_address(node_id))
        if status is not None and status.role == "leader":
            best = max(best, (status.term, node_id))
    return best[1]


def answers_http(url: str) -> bool:
    try:
        with open_cluster_url(url, timeout_s=_PROBE_TIMEOUT_S) as answer:
            return 200 <= int(answer.status) < 300
    except (urllib.error.URLError, OSError, ValueError):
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
    result: dict[str, Callable[[], bool]] = {
        FRAUD: lambda: is_serving(caller, layout.fraud_address, COMMAND_TO_SIDECAR)
    }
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
