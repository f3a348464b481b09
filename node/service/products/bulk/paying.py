"""Pays rows of an approved batch, each once. What was refused is tried again when its row is asked for again: a payee
may have registered, or been thawed, by then."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Mapping, Sequence

from kibubu.bulk.v1 import bulk_pb2
from kibubu.payments.v1 import payments_pb2

from node.ledger.statuses import PaymentStatus
from node.service.limits import BULK_COLUMN_ROWS_MAX, BULK_SLICE_ROWS_MAX, BULK_SLICES_IN_FLIGHT_MAX
from node.service.payments.order import Order
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.rules import StagedPayment
from node.service.payments.stages.outcome import refusal
from node.service.payments.stages.validation import dry_run
from node.service.payments.view import LedgerView
from node.service.products.bulk.batches import TERMS, Batches, Stored, Tries
from node.service.products.bulk.fast_path import PlainRows
from node.service.products.bulk.time_slices import Turns
from node.service.rpc.actors import for_same_actor
from node.service.rpc.admission import Admission
from node.service.rpc.errors import ServiceError, UnknownOutcomeError

Result = payments_pb2.Outcome | ServiceError
Told = dict[int, bulk_pb2.RowOutcome]  # by row
_PAYABLE = (PaymentStatus.OK, TERMS.too_little)  # only money can hinder these
_NOT_TRIED = "an earlier row has no outcome; ask again"


class Paying:
    def __init__(
        self, bulk: Batches, view: LedgerView, pipeline: PaymentPipeline, admission: Admission, turns: Turns,
        time_ns: Callable[[], int],
    ) -> None:  # fmt: skip
        self._bulk = bulk
        self._view = view
        self._pipeline = pipeline
        self._admission = admission
        self._turns = turns
        self._time_ns = time_ns
        self._plain = PlainRows(bulk, view, pipeline, turns)

    async def pay(self, stored: Stored, numbers: Sequence[int]) -> bulk_pb2.PayRowsResponse:
        """None of them where the payer has not enough for all that can be paid now."""
        if not await self._has_enough(stored, numbers):
            return bulk_pb2.PayRowsResponse(status=bulk_pb2.BULK_STATUS_INSUFFICIENT_FUNDS)
        told: Told = {}
        if await self._pay_by_column(stored, numbers, told):
            await self._pay_by_stages(stored, [number for number in numbers if number not in told], told)
        rows = [told.get(one) or self._told(stored, one, UnknownOutcomeError(_NOT_TRIED)) for one in numbers]
        return bulk_pb2.PayRowsResponse(status=bulk_pb2.BULK_STATUS_OK, rows=rows)

    async def _pay_by_column(self, stored: Stored, numbers: Sequence[int], told: Told) -> bool:
        """Those that can go this way. False = one of them has no outcome."""
        async for some in self._turns.slices(numbers, BULK_COLUMN_ROWS_MAX):
            term = self._admission.ready_term  # before the ids are looked up
            if (plain := await self._plain.among(stored, some)) is None:
                continue
            with self._turns.under_way(len(plain.ids)):
                results = await self._pipeline.decide_bulk_rows(plain.batch, plain.ids, term)
            async for places in self._turns.slices([*results], BULK_SLICE_ROWS_MAX):
                told |= {plain.numbers[at]: self._told(stored, plain.numbers[at], results[at]) for at in places}
            if any(isinstance(one, ServiceError) for one in results.values()):
                return False
        return True

    async def _pay_by_stages(self, stored: Stored, numbers: Sequence[int], told: Told) -> None:
        under_way: deque[asyncio.Task[Told]] = deque()
        try:
            async for some in self._turns.slices(numbers, BULK_SLICE_ROWS_MAX):
                under_way.append(asyncio.create_task(for_same_actor(self._pay_slice(stored, some))))
                if len(under_way) >= BULK_SLICES_IN_FLIGHT_MAX:
                    told |= (rows := await under_way.popleft())
                    if not all(one.decided for one in rows.values()):
                        break  # its caller asks again from there, and may have to find another leader first
            while under_way:
                told |= await under_way.popleft()
        finally:
            for task in under_way:
                task.cancel()

    async def _has_enough(self, stored: Stored, numbers: Sequence[int]) -> bool:
        """Rows are judged only where the money would not do for all of them at the highest fee."""
        payer, rows = self._bulk.payer_account(stored.batch), self._bulk.rows(stored)
        most_minor = sum([rows[number - 1].amount_minor for number in numbers])
        if most_minor + len(numbers) * self._fee_minor_max(stored) <= self._view.past.available_minor(payer):
            return True
        cost_minor = 0
        async for some in self._turns.slices(numbers, BULK_SLICE_ROWS_MAX):
            tries = self._bulk.tries_of(stored, some)
            orders = self._bulk.orders(stored, {number: one for number, one in tries.items() if not one.is_paid})
            payable = (one for one in self._judged(orders).values() if one.refusal in _PAYABLE)
            cost_minor += sum(one.order.amount_minor + one.fee.fee_minor for one in payable)
        return cost_minor <= max(self._view.past.available_minor(payer), 0)

    def _fee_minor_max(self, stored: Stored) -> int:
        tariffs = self._view.tariffs
        tariff = tariffs.in_force(tariffs.ledger_of(stored.batch.currency), self._time_ns())
        table = tariff.tables.get(TERMS.kind) if tariff is not None else None
        return max(table.fees_minor, default=0) if table is not None else 0

    async def _pay_slice(self, stored: Stored, numbers: Sequence[int]) -> Told:
        tries = self._bulk.tries_of(stored, numbers)
        orders = self._bulk.orders(stored, {number: one for number, one in tries.items() if not one.is_paid_elsewhere})
        by_row: dict[int, Result] = {
            number: refusal(order) for number, order in orders.items() if isinstance(order, PaymentStatus)
        }
        by_row |= self._refused_again(orders, tries)
        due = {number: order for number, order in orders.items() if isinstance(order, Order) and number not in by_row}
        by_row.update(zip(due, await self._decide(stored, due), strict=True))
        return {number: self._told(stored, number, by_row.get(number)) for number in numbers}

    def _refused_again(
        self, orders: Mapping[int, Order | PaymentStatus], tries: Mapping[int, Tries]
    ) -> dict[int, payments_pb2.Outcome]:
        """The same refusal is not logged again."""
        last = {number: outcome for number in orders if (outcome := tries[number].refused) is not None}
        judged = self._judged({number: orders[number] for number in last})
        return {one: last[one] for one, now in judged.items() if now.refusal and now.refusal == last[one].status}

    async def _decide(self, stored: Stored, due: Mapping[int, Order]) -> Sequence[Result]:
        try:
            if commands := self._bulk.reference_commands(stored, due):
                await self._admission.submit(commands=commands)
        except ServiceError as error:  # Other slices may have been paid, and some of these rows by an earlier call.
            return [UnknownOutcomeError(str(error))] * len(due)
        with self._turns.under_way(len(due)):
            return await self._pipeline.decide_all([(order, "") for order in due.values()])

    def _told(self, stored: Stored, number: int, result: Result | None) -> bulk_pb2.RowOutcome:
        """`result`: None = the row was paid elsewhere."""
        if result is None:
            return self._bulk.shown(stored, number)
        row = self._bulk.message(stored, number)
        if isinstance(result, ServiceError):
            return bulk_pb2.RowOutcome(row=row, error_code=result.code.value[0], error_message=str(result))
        if result.transfer_status and (shown := self._bulk.shown(stored, number)).decided:
            return shown  # another leader's try, or a correction, may have been the one that paid it
        return bulk_pb2.RowOutcome(row=row, decided=True, outcome=result)

    def _judged(self, orders: Mapping[int, Order | PaymentStatus]) -> dict[int, StagedPayment]:
        return judged(self._view, orders, self._time_ns())


def judged(view: LedgerView, orders: Mapping[int, Order | PaymentStatus], now_ns: int) -> dict[int, StagedPayment]:
    """What would become of each row that has an order."""
    made = {number: order for number, order in orders.items() if isinstance(order, Order)}
    return dict(zip(made, dry_run(view, list(made.values()), now_ns), strict=True))
