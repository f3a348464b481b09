"""A small town that shows which path each payment takes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from kibubu.payments.v1 import payments_pb2 as p
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountKind
from node.ledger.statuses import FraudDecision
from node.payments.tariffs import DatedTariffs, tariff_of
from node.service.fraud.client import Scores
from node.service.fraud.rules import FraudRules
from node.service.payments.calls import response_of
from node.service.payments.fast_path.batch import FastBatch
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.scheduling import PaymentQueue, QueuedPayment
from tests.service.one_node import PIN, raw
from tests.service.town import Town

# A payment is never cleared by column, is cleared and then stopped by the fraud check, or is logged by column.
STAGES, STOPPED, COLUMN = "stages", "stopped", "column"
HEADER = """
name = "Test"
currency = "KES"
ledger = 404
effective_date = 2023-07-29
utc_offset_minutes = 180
excise_percent = 15
"""


class Sidecar:
    def __init__(self) -> None:
        self.decision, self.reason, self.would_ask, self.is_down = FraudDecision.ALLOW, 0, False, False
        self.seen: list[Any] = []  # the features of each round

    async def score(self, rows: Any, meanwhile: Callable[[], None], ledgers=()) -> Scores | None:
        self.seen.append(rows.copy())
        if self.is_down:
            return None
        count = len(rows)
        return Scores(
            np.zeros(count, np.float32), np.full((count, 3), self.reason, np.uint8),
            np.full(count, self.decision, np.uint8), 7, challenges=np.full(count, self.would_ask, np.uint8),
        )  # fmt: skip


class Ways:
    """Everybody has KES 10,000. Unless a test says otherwise, `me` sends KES 150 to `friend` for a fee of KES 7."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.town = town = Town(folder)
        kinds = [*[AccountKind.CUSTOMER] * 3, AccountKind.TILL, AccountKind.PAYBILL, AccountKind.AGENT]
        self.me, self.friend, self.other, self.till, self.paybill, self.agent = town.parties(kinds, shillings=10_000)
        self.node, self.leader, self.sidecar, self.rules = town.node, town.leader(), Sidecar(), FraudRules()
        sidecar: Any = self.sidecar
        self.pipeline = self.leader.pipeline = PaymentPipeline(
            self.leader.view, self.leader.admission, sidecar, self.leader.metrics, unscored_allow_max_minor=100_000,
            rules=lambda: self.rules,
        )  # fmt: skip
        self.pipeline.fast_path_from = 1
        self.cleared = self.logged = 0
        add_if_free, records_and_legs = PaymentQueue.add_if_free, FastBatch.records_and_legs

        def count_cleared(queue: PaymentQueue, payment: QueuedPayment) -> bool:
            self.cleared += (is_taken := add_if_free(queue, payment))
            return is_taken

        def count_logged(cleared: FastBatch) -> Any:
            self.logged += len(cleared)
            return records_and_legs(cleared)

        monkeypatch.setattr(PaymentQueue, "add_if_free", count_cleared)
        monkeypatch.setattr(FastBatch, "records_and_legs", count_logged)

    def start(self, *, pin: str = PIN, answer: str = "", **changes: Any) -> asyncio.Future[Any]:
        usual = {
            "payment_id": raw(self.town.new_id()), "kind": p.PAYMENT_KIND_SEND_MONEY, "payer_msisdn": self.me.phone,
            "payee": self.friend.phone, "amount_minor": 15_000, "currency": "KES",
        }  # fmt: skip
        request = p.MakePaymentRequest(payment=p.Payment(**(usual | changes)), pin=pin, answer=answer)
        return asyncio.ensure_future(self.pipeline.answer_all([(request, request.payment)]))

    async def pay(self, **changes: Any) -> tuple[str, str]:
        """Returns the payment's path, and its status or the message of its error."""
        self.cleared = self.logged = 0
        (item,) = response_of(await self.start(**changes)).items
        self.outcome = item.outcome
        way = COLUMN if self.logged else STOPPED if self.cleared else STAGES
        return way, item.outcome.status_name or item.error_message

    def wait(self, seconds: float) -> None:
        self.town.pass_time(self.leader, seconds)

    def command(self, **action: Any) -> None:
        self.town.commands([raft_pb2.Command(**action)])

    def set_prices(self, tables: str) -> None:
        self.leader.view.tariffs = DatedTariffs.of([tariff_of((HEADER + tables).encode(), "test")])
