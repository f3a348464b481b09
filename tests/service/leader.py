"""A leader's payment service over one node's ledger, without gRPC."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any

import numpy as np
from kibubu.payments.v1 import payments_pb2
from prometheus_client import CollectorRegistry

from node.ledger.columns import Column
from node.ledger.statuses import FraudDecision, PaymentStatus
from node.payments.tariffs import DatedTariffs, Tariffs, tariff_of
from node.service.fraud.client import Scores
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.quotes import quote_of
from node.service.payments.stages.intake import order_of
from node.service.payments.stages.outcome import refusal
from node.service.payments.view import LedgerView
from node.service.product import NodeParts
from node.service.rpc.admission import Admission
from node.service.rpc.encrypting import CommandEncryption
from node.service.rpc.metrics import NodeMetrics
from node.storage.tariff_files import SAMPLE_FOLDER
from tests.service.one_node import PIN, PIN_KEY, START_NS, OneNode

SENT = {
    "kind": payments_pb2.PAYMENT_KIND_SEND_MONEY, "payer_msisdn": "254712000001", "payee": "0712000002",
    "amount_minor": 50_000, "currency": "KES",
}  # fmt: skip


class Check:
    """In the sidecar's place."""

    decision = FraudDecision.ALLOW
    would_ask = False
    version = 7

    async def score(self, rows: Any, meanwhile: Callable[[], None], ledgers=()) -> Scores:
        meanwhile()
        n = len(rows)
        return Scores(
            np.zeros(n, np.float32), np.zeros((n, 3), np.uint8), np.full(n, self.decision, np.uint8), self.version,
            challenges=np.full(n, self.would_ask, np.uint8),
        )  # fmt: skip


def holding(view: LedgerView, admission: Admission) -> PaymentPipeline:
    """Beside a leader's own: one whose fraud check holds everything."""
    check: Any = Check()
    check.decision = FraudDecision.HOLD
    return PaymentPipeline(view, admission, check, NodeMetrics(CollectorRegistry()), unscored_allow_max_minor=0)


class Leader:
    def __init__(
        self, node: OneNode, *, airtime_waits: bool = False, stop_s: int = 0, tariffs: Tariffs | None = None,
        fraud: Any = None,
    ) -> None:  # fmt: skip
        self.metrics = NodeMetrics(CollectorRegistry())
        self.now_ns = START_NS
        self.view = LedgerView(
            node.store, tariffs or tariffs_with_stop(stop_s), PIN_KEY, lambda: self.now_ns, airtime_waits=airtime_waits
        )
        self.admission = Admission(
            node,
            self.metrics,
            leader_address=lambda: "",
            time_ns=lambda: self.now_ns,
            encryption=CommandEncryption(node.store),
        )
        self.pipeline = PaymentPipeline(
            self.view, self.admission, fraud, self.metrics, unscored_allow_max_minor=100_000,
        )  # fmt: skip

    async def pay(self, number: int, *, pin: str = PIN, secret: str = "", **changes: Any) -> payments_pb2.Outcome:
        """A payment of SENT with `changes`."""
        order = order_of(self.view, number, payments_pb2.Payment(**(SENT | changes)), secret)
        return refusal(order) if isinstance(order, PaymentStatus) else await self.pipeline.decide(order, pin)

    def quote(self, **changes: Any) -> payments_pb2.QuotePaymentResponse:
        return quote_of(self.view, payments_pb2.Payment(**(SENT | changes)))


@cache
def tariffs_with_stop(stop_s: int) -> DatedTariffs:
    """The sample, with so many seconds in which a send may be stopped. It is shared, so a test must undo any change."""
    body = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_bytes()
    return DatedTariffs.of([tariff_of(body.replace(b"stop_s = 0", b"stop_s = %d" % stop_s), "sample")])


def available_minor(node: OneNode, number: int) -> int:
    row = node.store.columns[number]
    return int(row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED] - row[Column.DEBITS_PENDING])


def servicer_parts(view, pipeline, admission, barrier, guard):
    """Return the parts for a servicer that needs neither API keys nor operations."""
    return NodeParts(view, pipeline, admission, barrier, guard, None, None, {})
