"""The services of one real node at a layout's first address, in this process: for commands that need no cluster."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import grpc
from kibubu.audit.v1 import audit_pb2_grpc
from kibubu.config.v1 import config_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2_grpc
from kibubu.payments.v1 import payments_pb2_grpc
from prometheus_client import CollectorRegistry

from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from kibubu_shared.admin.layout import Layout, free_port_base
from node.outputs.audit_servicer import AuditServicer
from node.service.rpc.admission import Admission
from node.service.rpc.auth import RoleChecks, load_server_credentials, server_options
from node.service.rpc.guard import Guard
from node.service.rpc.metrics import NodeMetrics
from node.service.rpc.raft_waits import ReadBarrier
from node.service.rpc.report_threads import ReportThreads
from node.service.settings.tariffs import TariffsInForce
from node.service.transfers.pipeline import ScoringPolicy, TransferPipeline
from node.servicers.config import ConfigServicer
from node.servicers.ledger import LedgerServicer
from node.servicers.payments import PaymentsServicer
from node.storage.tariff_files import load_tariffs
from tests.service.leader import Leader
from tests.service.one_node import PIN_KEY, START_NS, OneNode


@contextmanager
def served(folder: Path) -> Iterator[tuple[Layout, OneNode]]:
    layout, node = Layout(home=folder / "home", port_base=free_port_base()), OneNode(folder / "ledger")
    ensure_certificates(layout.certificates, [("node", "n1")])
    loop, started, stop = asyncio.new_event_loop(), threading.Event(), asyncio.Event()

    async def serve() -> None:
        server = _server(layout, node)
        await server.start()
        started.set()
        await stop.wait()
        await server.stop(None)

    thread = threading.Thread(target=loop.run_until_complete, args=(serve(),))
    thread.start()
    try:
        assert started.wait(60)
        yield layout, node
    finally:
        loop.call_soon_threadsafe(stop.set)
        thread.join()
        loop.close()
        node.store.close()


def _server(layout: Layout, node: OneNode) -> grpc.aio.Server:
    server, metrics, time_ns = (
        grpc.aio.server(options=server_options()),
        NodeMetrics(CollectorRegistry()),
        lambda: START_NS,
    )
    guard, barrier = Guard(node, metrics, lambda: ""), ReadBarrier(node, lambda: "")
    admission = Admission(node, metrics, leader_address=lambda: "", time_ns=time_ns)
    pipeline = TransferPipeline(node.store, admission, None, metrics, ScoringPolicy())
    ledger_pb2_grpc.add_LedgerServiceServicer_to_server(
        LedgerServicer(node.store, admission, barrier, guard, PIN_KEY, pipeline, time_ns),
        RoleChecks(server),  # type: ignore[arg-type]
    )
    config_pb2_grpc.add_ConfigServiceServicer_to_server(
        ConfigServicer(node.store, admission, barrier, guard, TariffsInForce(node.store, load_tariffs()), time_ns),
        RoleChecks(server),  # type: ignore[arg-type]
    )
    audit_pb2_grpc.add_AuditServiceServicer_to_server(
        AuditServicer(node.store, barrier, guard, ReportThreads(guard.queue_full)),
        RoleChecks(server),  # type: ignore[arg-type]
    )
    leader = Leader(node)
    payments_pb2_grpc.add_PaymentsServiceServicer_to_server(
        PaymentsServicer(leader.view, leader.pipeline, barrier, guard, leader.admission, PIN_KEY),
        RoleChecks(server),  # type: ignore[arg-type]
    )
    tls = tls_paths(layout.certificates, "node", "n1")
    assert server.add_secure_port(layout.api_address("n1"), load_server_credentials(tls.ca, tls.cert, tls.key))
    return server
