"""Reports the outcomes of a batch's rows, and previews what would happen if they were paid now."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from kibubu.bulk.v1 import bulk_pb2

from node.ledger.statuses import PaymentStatus
from node.payments.fast_path import FEE, PAYEE
from node.products.bulk.batches import Batches, BatchHeader, RowAttempts
from node.products.bulk.engine import Engine
from node.products.bulk.paying import dry_run_rows
from node.service.limits import BULK_SLICE_ROWS_MAX
from node.service.payments.stages.outcome import STATUS_NAMES
from node.service.payments.view import LedgerView

_OK = STATUS_NAMES[PaymentStatus.OK]


class RowReports:
    def __init__(self, bulk: Batches, view: LedgerView, engine: Engine, time_ns: Callable[[], int]) -> None:
        self._bulk, self._view, self._engine, self._turns, self._time_ns = bulk, view, engine, engine.turns, time_ns

    async def rows(
        self, stored: BatchHeader, numbers: Sequence[int], *, with_prospects: bool
    ) -> list[bulk_pb2.RowOutcome]:
        rows = await self._of_plain(stored, numbers) if with_prospects else {}
        async for some in self._turns.slices([one for one in numbers if one not in rows], BULK_SLICE_ROWS_MAX):
            tries = self._bulk.untried(stored, some)
            if len(tries) == len(some):
                shown = [bulk_pb2.RowOutcome(row=self._bulk.message(stored, number)) for number in some]
            else:  # Their payments may have to be read from the archive.
                tries, shown = await asyncio.to_thread(self._tried, stored, some)
            rows.update(zip(some, shown, strict=True))
            if with_prospects:
                self._add_prospects(stored, tries, rows)
        return [rows[number] for number in numbers]

    async def _of_plain(self, stored: BatchHeader, numbers: Sequence[int]) -> dict[int, bulk_pb2.RowOutcome]:
        plain = await self._engine.validate(stored.batch.currency, numbers, partial(self._bulk.first_tries, stored))
        if plain is None:
            return {}
        names, figures = plain.batch.payee_names, plain.batch.rows[:, [PAYEE, FEE]].tolist()
        rows = {}
        async for places in self._turns.slices([*plain.ids], BULK_SLICE_ROWS_MAX):
            for at in places:
                row = rows[plain.numbers[at]] = bulk_pb2.RowOutcome(row=self._bulk.message(stored, plain.numbers[at]))
                prospect = row.prospect
                prospect.payee_name, prospect.status_name = names[at], _OK
                prospect.payee_account, prospect.fee_minor = figures[at]
        return rows

    def _tried(
        self, stored: BatchHeader, numbers: Sequence[int]
    ) -> tuple[dict[int, RowAttempts], list[bulk_pb2.RowOutcome]]:
        tries = self._bulk.tries_of(stored, numbers)
        return tries, [self._bulk.shown(stored, number, tries[number]) for number in numbers]

    def _add_prospects(
        self, stored: BatchHeader, tries: Mapping[int, RowAttempts], rows: Mapping[int, bulk_pb2.RowOutcome]
    ) -> None:
        orders = self._bulk.orders(stored, tries)
        for number, status in orders.items():
            if isinstance(status, PaymentStatus):
                rows[number].prospect.status_name = STATUS_NAMES[status]
        for number, payment in dry_run_rows(self._view, orders, self._time_ns()).items():
            prospect, order = rows[number].prospect, payment.order
            prospect.payee_name, prospect.payee_account = order.payee_name, order.payee_account
            prospect.fee_minor, prospect.status_name = payment.fee.fee_minor, STATUS_NAMES[payment.refusal]
