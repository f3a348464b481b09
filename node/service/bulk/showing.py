"""What became of rows, and what would become of them if they were paid now."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence

from kibubu.bulk.v1 import bulk_pb2

from node.ledger.statuses import PaymentStatus
from node.service.bulk.batches import Batches, Stored, Tries
from node.service.bulk.paying import judged
from node.service.bulk.turns import Turns
from node.service.limits import BULK_SLICE_ROWS_MAX
from node.service.payments.stages.outcome import STATUS_NAMES
from node.service.payments.view import LedgerView


class Showing:
    def __init__(self, bulk: Batches, view: LedgerView, turns: Turns, time_ns: Callable[[], int]) -> None:
        self._bulk = bulk
        self._view = view
        self._turns = turns
        self._time_ns = time_ns

    async def rows(self, stored: Stored, numbers: Sequence[int], *, with_prospects: bool) -> list[bulk_pb2.RowOutcome]:
        rows: list[bulk_pb2.RowOutcome] = []
        async for some in self._turns.slices(numbers, BULK_SLICE_ROWS_MAX):
            tries = self._bulk.untried(stored, some)
            if len(tries) == len(some):
                shown = [bulk_pb2.RowOutcome(row=self._bulk.message(stored, number)) for number in some]
            else:  # their payments may have to be read from an archive
                tries, shown = await asyncio.to_thread(self._tried, stored, some)
            if with_prospects:
                self._add_prospects(stored, tries, dict(zip(some, shown, strict=True)))
            rows += shown
        return rows

    def _tried(self, stored: Stored, numbers: Sequence[int]) -> tuple[dict[int, Tries], list[bulk_pb2.RowOutcome]]:
        tries = self._bulk.tries_of(stored, numbers)
        return tries, [self._bulk.shown(stored, number, tries[number]) for number in numbers]

    def _add_prospects(
        self, stored: Stored, tries: Mapping[int, Tries], rows: Mapping[int, bulk_pb2.RowOutcome]
    ) -> None:
        orders = self._bulk.orders(stored, tries)
        for number, status in orders.items():
            if isinstance(status, PaymentStatus):
                rows[number].prospect.status_name = STATUS_NAMES[status]
        for number, clearance in judged(self._view, orders, self._time_ns()).items():
            prospect, order = rows[number].prospect, clearance.order
            prospect.payee_name, prospect.payee_account = order.payee_name, order.payee_account
            prospect.fee_minor, prospect.status_name = clearance.price.fee.fee_minor, STATUS_NAMES[clearance.refusal]
