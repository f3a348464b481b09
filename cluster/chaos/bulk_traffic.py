"""Generates bulk payments during a chaos run: batches are submitted, approved and paid despite the faults.

At the end every batch is run again, which must pay nothing twice.
"""

from __future__ import annotations

import threading
from collections.abc import Sequence

from kibubu.bulk.v1 import bulk_pb2, bulk_pb2_grpc

from cluster.chaos.checker.payment_evidence import Row
from cluster.setup import demo
from cluster.setup.demo import DemoAccount
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from kibubu_shared.admin.bulk import batches
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.vocabulary import AccountKind

PAYBILL = "777001"
OPENING_MINOR = 500_000_000
ROWS, BATCHES_MAX = 20, 500
PAUSE_S_MIN = 2.0
_MAKER, _CHECKER = "chaos-maker", "chaos-checker"
_CALL_S = 8.0


def employer(caller: Caller) -> dict[str, int]:
    account = DemoAccount(
        "Employer", "paybill", PAYBILL, AccountKind.PAYBILL, pin=demo.DEMO_PIN, opening_minor=OPENING_MINOR
    )
    return demo.create_accounts(caller, [account])


class BulkTraffic:
    """Submits and pays batches in its own thread, spread over a run of `seconds`.

    `numbers` maps the payees' phone numbers to account numbers.
    """

    def __init__(self, layout: Layout, numbers: dict[str, int], seconds: float) -> None:
        self._layout = layout
        self._pause_s = max(PAUSE_S_MIN, seconds / BATCHES_MAX)
        self._numbers = numbers
        self._stopping = threading.Event()
        self._batches: list[bulk_pb2.SubmitBatchRequest] = []
        ensure_certificates(layout.certificates, [("operator", _MAKER), ("operator", _CHECKER)])

    def stop(self) -> None:
        self._stopping.set()

    def run(self) -> None:
        with self._caller(_MAKER) as maker, self._caller(_CHECKER) as checker:
            while not self._stopping.is_set() and len(self._batches) < BATCHES_MAX:
                batch = self._next(len(self._batches) + 1)
                self._batches.append(batch)
                self._pay(maker, checker, batch)
                self._stopping.wait(self._pause_s)

    def finish(self) -> list[Row]:
        """Finish paying every batch and return all rows. Raises KibubuError or BatchStoppedError."""
        with self._caller(_MAKER) as maker, self._caller(_CHECKER) as checker:
            rows: list[Row] = []
            for batch in self._batches:
                _go_through(maker, checker, batch)
                for one in batches.outcomes(maker, batches.batch_of(maker, batch.batch_id)):
                    paid = one.decided and one.outcome.status_name == "ok"
                    rows.append(Row(self._numbers[one.row.payee], one.row.amount_minor, paid))
            return rows

    def _pay(self, maker: Caller, checker: Caller, batch: bulk_pb2.SubmitBatchRequest) -> None:
        while not self._stopping.is_set():
            try:
                _go_through(maker, checker, batch)
                return
            except (KibubuError, batches.BatchStoppedError):  # Retry from the start; every step is idempotent.
                self._stopping.wait(0.2)

    def _next(self, number: int) -> bulk_pb2.SubmitBatchRequest:
        phones: Sequence[str] = list(self._numbers)
        rows = [
            bulk_pb2.Row(row=at + 1, payee=phones[(number + at) % len(phones)], amount_minor=10_000 + number * 100 + at)
            for at in range(ROWS)
        ]
        return bulk_pb2.SubmitBatchRequest(
            batch_id=f"chaos-{number}", payer=f"paybill:{PAYBILL}", currency="KES", rows=rows
        )

    def _caller(self, name: str) -> Caller:
        return Caller(
            self._layout.api_addresses, tls_paths(self._layout.certificates, "operator", name), deadline_s=_CALL_S
        )


def _go_through(maker: Caller, checker: Caller, batch: bulk_pb2.SubmitBatchRequest) -> None:
    answer = maker.leader(lambda c: bulk_pb2_grpc.BulkServiceStub(c).SubmitBatch, batch)
    if answer.problems:
        raise KibubuError(str(answer.problems[0]))
    batches.check(answer.status)
    stored = batches.batch_of(checker, batch.batch_id)
    if stored.state == bulk_pb2.BATCH_STATE_SUBMITTED:
        decision = bulk_pb2.DecideBatchRequest(batch_id=batch.batch_id, approve=True, digest=stored.digest)
        decided = checker.leader(lambda c: bulk_pb2_grpc.BulkServiceStub(c).DecideBatch, decision)
        if decided.status != bulk_pb2.BULK_STATUS_BATCH_WAS_DECIDED:
            batches.check(decided.status)
    batches.run(maker, batches.batch_of(maker, batch.batch_id), lambda _: None)
