"""Pays the rows of the batches of the CLI and the console, previews their payment, and reports their outcomes.

A refused row is tried again whenever it is requested again, because its payee may have registered or been unfrozen.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from kibubu.bulk.v1 import bulk_pb2
from kibubu.payments.v1 import payments_pb2

from node.ledger.statuses import PaymentStatus
from node.payments.fast_path import FEE, PAYEE
from node.products.bulk.jobs import TERMS, Engine, Result
from node.products.bulk.records import Batches, BatchHeader, RowAttempts
from node.service.limits import BULK_SLICE_ROWS_MAX
from node.service.payments.order import Order
from node.service.payments.rules import StagedPayment
from node.service.payments.stages.outcome import STATUS_NAMES, refusal
from node.service.payments.stages.validation import dry_run
from node.service.rpc.admission import Admission
from node.service.rpc.errors import ServiceError, UnknownOutcomeError

_PAYABLE = (PaymentStatus.OK, TERMS.too_little)  # These rows can fail only for lack of funds.
_NOT_TRIED = "this row was not attempted, because an earlier row's outcome is unknown; request it again"


class BatchRows:
    """Pays or reports the requested rows of a CLI or console batch."""

    def __init__(self, bulk: Batches, engine: Engine, admission: Admission, time_ns: Callable[[], int]) -> None:
        self._bulk, self._view, self._engine, self._admission = bulk, bulk.view, engine, admission
        self._turns, self._time_ns = engine.turns, time_ns

    async def pay(self, stored: BatchHeader, numbers: Sequence[int]) -> bulk_pb2.PayRowsResponse:
        """Pay the rows, or none of them if the payer cannot afford all that are payable now."""
        if not await self._has_enough(stored, numbers):
            return bulk_pb2.PayRowsResponse(status=bulk_pb2.BULK_STATUS_INSUFFICIENT_FUNDS)
        response, paid_elsewhere = bulk_pb2.PayRowsResponse(status=bulk_pb2.BULK_STATUS_OK), set[int]()
        first_tries, prepare = partial(self._bulk.first_tries, stored), partial(self._prepare, stored, paid_elsewhere)
        results = await self._engine.pay(stored.batch.currency, numbers, first_tries, prepare)
        async for some in self._turns.slices(numbers, BULK_SLICE_ROWS_MAX):
            response.rows.extend(
                self._bulk.shown(stored, one) if one in paid_elsewhere else self._outcome(stored, one, results.get(one))
                for one in some
            )
        return response

    async def _has_enough(self, stored: BatchHeader, numbers: Sequence[int]) -> bool:
        """Return whether the payer can afford the rows. They are validated only if the balance might be too low."""
        payer, rows = self._bulk.payer_account(stored.batch), self._bulk.rows(stored)
        amounts_minor = [rows[number - 1].amount_minor for number in numbers]
        fees_minor = len(numbers) * self._fee_minor_max(stored, max(amounts_minor, default=0))
        if sum(amounts_minor) + fees_minor <= self._view.history.available_minor(payer):
            return True
        cost_minor = 0
        async for some in self._turns.slices(numbers, BULK_SLICE_ROWS_MAX):
            tries = self._bulk.tries_of(stored, some)
            orders = self._bulk.orders(stored, {number: one for number, one in tries.items() if not one.is_paid})
            payable = (one for one in self._dry_run(orders).values() if one.refusal in _PAYABLE)
            cost_minor += sum(one.order.amount_minor + one.fee.fee_minor for one in payable)
        return cost_minor <= max(self._view.history.available_minor(payer), 0)

    def _fee_minor_max(self, stored: BatchHeader, amount_minor_max: int) -> int:
        tariffs = self._view.tariffs
        tariff = tariffs.in_force(tariffs.ledger_of(stored.batch.currency), self._time_ns())
        if tariff is None or TERMS.kind not in tariff.tables:
            return 0
        return tariff.fees_max_minor(TERMS.kind, 0, amount_minor_max)[0]

    async def _prepare(
        self, stored: BatchHeader, paid_elsewhere: set[int], numbers: Sequence[int]
    ) -> dict[int, Order | Result]:
        """Build the rows' orders and store their long references. Rows that a correction has paid get no order."""
        tries = self._bulk.tries_of(stored, numbers)
        paid_elsewhere.update(number for number, one in tries.items() if one.is_paid_elsewhere)
        orders = self._bulk.orders(stored, {number: one for number, one in tries.items() if not one.is_paid_elsewhere})
        known: dict[int, Order | Result] = {
            number: refusal(order) for number, order in orders.items() if isinstance(order, PaymentStatus)
        }
        known |= self._refused_again(orders, tries)
        due = {number: order for number, order in orders.items() if isinstance(order, Order) and number not in known}
        try:
            if commands := self._bulk.reference_commands(stored, due):
                await self._admission.submit(commands=commands)
        except ServiceError as error:  # other slices, or an earlier call, may have paid rows
            return known | dict.fromkeys(due, UnknownOutcomeError(str(error)))
        return known | due

    def _refused_again(
        self, orders: Mapping[int, Order | PaymentStatus], tries: Mapping[int, RowAttempts]
    ) -> dict[int, payments_pb2.Outcome]:
        """Return the last refusal of each row that would get the same one again, so that it is logged only once."""
        last = {number: outcome for number in orders if (outcome := tries[number].refused) is not None}
        checked = self._dry_run({number: orders[number] for number in last})
        return {one: last[one] for one, now in checked.items() if now.refusal and now.refusal == last[one].status}

    def _outcome(self, stored: BatchHeader, number: int, result: Result | None) -> bulk_pb2.RowOutcome:
        result = UnknownOutcomeError(_NOT_TRIED) if result is None else result
        row = self._bulk.message(stored, number)
        if isinstance(result, ServiceError):
            return bulk_pb2.RowOutcome(row=row, error_code=result.code.value[0], error_message=str(result))
        if result.transfer_status and (shown := self._bulk.shown(stored, number)).decided:
            return shown  # Another leader's attempt, or a correction, may have paid it.
        return bulk_pb2.RowOutcome(row=row, decided=True, outcome=result)

    def _dry_run(self, orders: Mapping[int, Order | PaymentStatus]) -> dict[int, StagedPayment]:
        """Return what would happen to each row that has an order, without paying anything."""
        made = {number: order for number, order in orders.items() if isinstance(order, Order)}
        return dict(zip(made, dry_run(self._view, list(made.values()), self._time_ns()), strict=True))

    async def report(
        self, stored: BatchHeader, numbers: Sequence[int], *, with_prospects: bool
    ) -> list[bulk_pb2.RowOutcome]:
        rows = await self._fast_path_prospects(stored, numbers) if with_prospects else {}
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

    async def _fast_path_prospects(self, stored: BatchHeader, numbers: Sequence[int]) -> dict[int, bulk_pb2.RowOutcome]:
        plain = await self._engine.validate(stored.batch.currency, numbers, partial(self._bulk.first_tries, stored))
        if plain is None:
            return {}
        names, figures = plain.batch.payee_names, plain.batch.rows[:, [PAYEE, FEE]].tolist()
        rows = {}
        async for places in self._turns.slices([*plain.ids], BULK_SLICE_ROWS_MAX):
            for at in places:
                row = rows[plain.numbers[at]] = bulk_pb2.RowOutcome(row=self._bulk.message(stored, plain.numbers[at]))
                prospect = row.prospect
                prospect.payee_name, prospect.status_name = names[at], STATUS_NAMES[PaymentStatus.OK]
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
        for number, payment in self._dry_run(orders).items():
            prospect, order = rows[number].prospect, payment.order
            prospect.payee_name, prospect.payee_account = order.payee_name, order.payee_account
            prospect.fee_minor, prospect.status_name = payment.fee.fee_minor, STATUS_NAMES[payment.refusal]
