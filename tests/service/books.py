"""A leader with all its books over real gRPC and mutual TLS, on a log that a test writes."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import cache
from pathlib import Path
from typing import Any

import grpc
from kibubu.bulk.v1 import bulk_pb2_grpc
from kibubu.compliance.v1 import compliance_pb2_grpc
from kibubu.feed.v1 import feed_pb2_grpc
from kibubu.holdings.v1 import holdings_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2_grpc
from kibubu.payments.v1 import payments_pb2, payments_pb2_grpc
from prometheus_client import CollectorRegistry

from kibubu_client import Client, TlsFiles
from node.consensus.contract import LogEntry
from node.ledger.generation import Generation, entry_of
from node.outputs.feed.events import FeedReader
from node.outputs.feed.outbox_lease import OutboxServicer
from node.outputs.feed.servicer import FeedServicer
from node.products.bulk.servicer import BulkServicer
from node.products.compliance.servicer import ComplianceServicer
from node.products.holdings.servicer import HoldingsServicer
from node.products.pay_requests.servicer import PayRequestsServicer
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.stages.intake import order_of
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.auth import RoleChecks, load_server_credentials, server_options
from node.service.rpc.edge_limits import EdgeLimiter
from node.service.rpc.encrypting import CommandEncryption
from node.service.rpc.guard import Guard
from node.service.rpc.metrics import NodeMetrics
from node.service.rpc.raft_waits import AppliedSignal, ReadBarrier
from node.service.settings.revoked_certificates import RefusedCertificates
from node.service.transfers.pipeline import ScoringPolicy, TransferPipeline
from node.servicers.ledger import LedgerServicer
from node.servicers.payments import PaymentsServicer
from node.storage.books.ledger_store import EntryResult
from node.storage.tariff_files import load_tariffs
from node.warm_up import warm_up
from tests.consensus.certs import Authority
from tests.service.leader import servicer_parts
from tests.service.one_node import PIN, PIN_KEY, START_NS, OneNode


class Telling(OneNode):
    """Says when something was applied, as the engine does."""

    signal: AppliedSignal | None = None

    def write(self, data: bytes) -> EntryResult:
        result = self.store.apply([LogEntry(self.store.applied_position + 1, 1, data)])[0]
        if self.signal is not None:
            self.signal.notify()
        return result


class Books:
    def __init__(self, folder: Path, authority: Authority) -> None:
        self.node = node = Telling(folder)
        self.people = node.people()
        self.now_ns = START_NS
        self.authority = authority
        metrics = NodeMetrics(CollectorRegistry())
        self.view = LedgerView(node.store, load_tariffs(), PIN_KEY, lambda: self.now_ns)
        self.admission = admission = Admission(
            node,
            metrics,
            leader_address=lambda: "",
            time_ns=lambda: self.now_ns,
            encryption=CommandEncryption(node.store),
        )
        self.pipeline = PaymentPipeline(self.view, admission, None, metrics, unscored_allow_max_minor=10**9)
        transfers = TransferPipeline(node.store, admission, None, metrics, ScoringPolicy())
        guard, barrier = Guard(node, metrics, lambda: ""), ReadBarrier(node, lambda: "")
        node.signal = AppliedSignal(lambda: node.store.applied_position)
        self.feed = FeedServicer(node.store, FeedReader(node.store, self.view), node.signal, node, guard)
        self.server = grpc.aio.server(options=server_options())
        self.edges = EdgeLimiter()
        checked: Any = RoleChecks(self.server, RefusedCertificates(node.store), self.edges)
        feed_pb2_grpc.add_FeedServiceServicer_to_server(self.feed, checked)
        self.monotonic_s = 0.0
        outbox = OutboxServicer(node.store, admission, barrier, guard, lambda: self.monotonic_s)
        feed_pb2_grpc.add_OutboxServiceServicer_to_server(outbox, checked)
        payments_pb2_grpc.add_PaymentsServiceServicer_to_server(
            PaymentsServicer(self.view, self.pipeline, barrier, guard, admission, PIN_KEY), checked
        )
        requests = PayRequestsServicer(servicer_parts(self.view, self.pipeline, admission, barrier, guard))
        payments_pb2_grpc.add_PayRequestsServiceServicer_to_server(requests, checked)
        ledger_pb2_grpc.add_LedgerServiceServicer_to_server(
            LedgerServicer(node.store, admission, barrier, guard, PIN_KEY, transfers), checked
        )
        bulk_pb2_grpc.add_BulkServiceServicer_to_server(
            BulkServicer(servicer_parts(self.view, self.pipeline, admission, barrier, guard)),
            checked,
        )
        parts = servicer_parts(self.view, self.pipeline, admission, barrier, guard)
        compliance_pb2_grpc.add_ComplianceServiceServicer_to_server(ComplianceServicer(parts), checked)
        holdings_pb2_grpc.add_HoldingsServiceServicer_to_server(HoldingsServicer(parts), checked)
        own = authority.issue("node", "n1")
        credentials = load_server_credentials(own.ca, own.cert, own.key)
        self.address = f"127.0.0.1:{self.server.add_secure_port('127.0.0.1:0', credentials)}"

    def client(self, role: str = "operator", *, also: str = "") -> Client:
        tls = self.authority.issue(role, "x")
        addresses = [self.address, *([also] if also else [])]
        return Client(addresses, TlsFiles(tls.ca, tls.cert, tls.key), deadline_s=5)

    @asynccontextmanager
    async def stub(self, kind: Any, name: str, role: str = "operator") -> AsyncIterator[Any]:
        tls = self.authority.issue(role, name)
        credentials = grpc.ssl_channel_credentials(tls.ca.read_bytes(), tls.key.read_bytes(), tls.cert.read_bytes())
        options = (("grpc.ssl_target_name_override", "kibubu"),)
        async with grpc.aio.secure_channel(self.address, credentials, options=options) as channel:
            yield kind(channel)

    async def pay(self, number: int, **changes: Any) -> payments_pb2.Outcome:
        fields = {
            "kind": payments_pb2.PAYMENT_KIND_SEND_MONEY, "payer_msisdn": "254712000001", "payee": "0712000002",
            "amount_minor": 50_000, "currency": "KES",
        }  # fmt: skip
        return await self.decide(number, payments_pb2.Payment(**(fields | changes)))

    def restored(self) -> Generation:
        """What a restore of this very moment leaves, in the place of the log that there was."""
        behind = self.node.store.applied_position
        generation = Generation(self.now_ns // 10**9, "0123456789abcdef", behind)
        self.node.store.apply([LogEntry(generation.position, 1, entry_of(generation))])
        return generation

    async def decide(self, number: int, payment: payments_pb2.Payment, *, secret: str = "") -> payments_pb2.Outcome:
        order = order_of(self.view, number, payment, secret)
        assert not isinstance(order, int), order
        return await self.pipeline.decide(order, PIN)


_compiled = cache(warm_up)  # so that no payment of a test waits for a compiler until its outcome is unknown


@asynccontextmanager
async def open_books(folder: Path) -> AsyncIterator[Books]:
    _compiled()
    made = Books(folder / "ledger", Authority(folder))
    await made.server.start()
    try:
        yield made
    finally:
        await made.server.stop(None)
        made.feed.wait_for_reads()
        made.node.store.close()
