"""Pays each day's orders on the leader, and then reminds customers of the next day's.

One record for each currency holds the last finished day. A new leader continues an unfinished day from its cursor.
Repeating the work since then is safe, because each instalment and each reminder has one ID.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Sequence
from itertools import dropwhile

from kibubu.payments.v1.payments_pb2 import Outcome
from kibubu.raft.v1 import raft_pb2
from kibubu.standing_orders.v1 import standing_orders_pb2 as pb

from kibubu_client.country_clock import clock_of
from node.ledger.statuses import PaymentStatus
from node.products.bulk.public import TimeSlicer
from node.products.standing_orders import orders, rules
from node.products.standing_orders.records import CURSOR, ORDER, RUN, OrderStore
from node.products.standing_orders.terms import SETTINGS, settings_now
from node.service.accounts.status import is_closed
from node.service.payments.order import Order
from node.service.payments.stored import StoredPayments
from node.service.product import NodeParts
from node.service.records.record_type import RecordVersion
from node.service.rpc.errors import NotAppliedError, ServiceError
from node.service.supervision import Jobs
from node.storage.archive.catalog import ArchiveError

_log = logging.getLogger("kibubu.service")
JOB = "standing-orders"
POLL_S, RETRY_S = 1.0, 0.05
PAGE_ORDERS_MAX, SLICE_ORDERS_MAX, SLICES_IN_FLIGHT_MAX = 256, 16, 6
SEGMENT_ORDERS = 1_024  # due orders between two cursors
_PAID = (PaymentStatus.OK, PaymentStatus.HELD_FOR_REVIEW, PaymentStatus.MAY_STILL_BE_STOPPED)


class OrderRun:
    def __init__(self, parts: NodeParts) -> None:
        self._view, self._pipeline, self._admission = parts.view, parts.pipeline, parts.admission
        self._job = parts.view.cached(Jobs)[JOB]
        self._turns = TimeSlicer(lambda: parts.pipeline.queue_length)

    async def poll(self) -> None:
        for currency in sorted(self._view.cached(SETTINGS).currencies) if self._admission.ready_term else ():
            try:
                await self._catch_up(currency, self._admission.ready_term)
            except (ServiceError, ArchiveError) as error:
                _log.warning("the run of standing orders will be repeated: %s", type(error).__name__)

    async def _catch_up(self, currency: str, term: int) -> None:
        view, clock = self._view, clock_of(currency)
        while (settings := settings_now(view, currency)) is not None:
            self._require_term(term)
            last, today = RUN.newest(view.store, currency), clock.day_number(view.time_ns())
            run = pb.Run(day=today - 1 if last is None else last.value.day + 1)
            self._job.due_ns[currency] = clock.day_start_ns(run.day) + settings.pay_hour * 3_600 * 10**9
            if run.day > today or (run.day == today and clock.local(view.time_ns()).hour < settings.pay_hour):
                return
            await self._pay_day(currency, run, term, is_too_late=run.day < today - settings.catch_up_days)
            run.end_time_ns = view.time_ns()
            if run.day == today:
                await self._remind(currency, today + 1, term)
            done = RUN.put(currency, run, replaces_version=0 if last is None else last.version)
            await self._admission.submit(commands=[done], term=term)

    def _require_term(self, term: int) -> None:
        self._job.require_running()
        if not term or self._admission.ready_term != term:
            raise NotAppliedError("this node is no longer the leader")

    async def _due(self, currency: str, day: int, after_key: str = "") -> AsyncIterator[dict[str, int]]:
        """Yield the day's orders in segments, as payees by key. Other payments get time between slices of the scan."""

        def is_due(record: RecordVersion[pb.StoredOrder]) -> bool:
            return self._is_due(record.value, day)

        segment, prefixes = dict[str, int](), [f"{currency}/{slot}/" for slot in rules.slots_on(day)]
        for prefix in dropwhile(lambda one: after_key and not after_key.startswith(one), prefixes):
            after = after_key if after_key.startswith(prefix) else prefix
            while page := [
                one for one in ORDER.page(self._view.store, after, PAGE_ORDERS_MAX) if one.key.startswith(prefix)
            ]:
                after = page[-1].key
                async for some in self._turns.slices(page, SLICE_ORDERS_MAX):
                    due = (one for one in some if self._job.attempt(f"order {one.key}", is_due, one))
                    segment |= {one.key: one.value.payee_account for one in due}
                if len(segment) >= SEGMENT_ORDERS:
                    yield segment
                    segment = {}
                await asyncio.sleep(0)
        yield segment

    def _is_due(self, stored: pb.StoredOrder, day: int) -> bool:
        is_active = stored.state == pb.ORDER_STATE_ACTIVE and stored.active_from_day <= day
        return is_active and rules.is_due(stored.terms, day) and not is_closed(self._view.store, stored.account_number)

    async def _pay_day(self, currency: str, run: pb.Run, term: int, *, is_too_late: bool) -> None:
        """Pay the day's orders from its cursor on, and add them to `run`.

        Orders to a business that validates its payments come last, because it may take seconds to answer each one.
        """
        name, may_ask = f"{currency}/{run.day}", self._pipeline.payee_check.may_ask
        deferred, cursor = dict[str, None](), pb.RunCursor(totals=run)
        for version in range(1, CURSOR.version(self._view.store, name) + 1):
            cursor = CURSOR.at(self._view.store, name, version).value
            deferred |= dict.fromkeys(cursor.deferred_keys)
            await asyncio.sleep(0)
        run.CopyFrom(cursor.totals)
        async for segment in self._due(currency, run.day, cursor.after_key):
            later = [key for key, payee in segment.items() if may_ask(payee)]
            deferred |= dict.fromkeys(later)
            await self._pay([key for key in segment if key not in deferred], run, term, is_too_late)
            if len(segment) >= SEGMENT_ORDERS:
                cursor = pb.RunCursor(totals=run, after_key=next(reversed(segment)), deferred_keys=later)
                (stored,) = (await self._admission.submit(commands=[CURSOR.put(name, cursor)], term=term)).commands
                if stored.status:  # A later cursor would skip this one's deferred orders.
                    raise NotAppliedError("the ledger refused the cursor of the standing orders")
        await self._pay([*deferred], run, term, is_too_late)

    async def _pay(self, orders: Sequence[str], run: pb.Run, term: int, is_too_late: bool) -> None:
        running: set[asyncio.Task[None]] = set()
        try:
            async for keys in self._turns.slices(orders, SLICE_ORDERS_MAX):
                running.add(asyncio.create_task(self._pay_slice(keys, run, term, is_too_late)))
                if len(running) >= SLICES_IN_FLIGHT_MAX:
                    done, _ = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
                    await asyncio.gather(*done)
                    running -= done
            await asyncio.gather(*running)
        except Exception:  # The slices keep their claims until their payments are decided.
            await asyncio.gather(*running, return_exceptions=True)
            raise
        finally:
            for task in running:
                task.cancel()

    async def _pay_slice(self, keys: Sequence[str], run: pb.Run, term: int, is_too_late: bool) -> None:
        while keys := await self._attempt(keys, run, term, is_too_late):
            await asyncio.sleep(RETRY_S)

    async def _attempt(self, keys: Sequence[str], run: pb.Run, term: int, is_too_late: bool) -> list[str]:
        """Pay the orders, and return those that must be tried again because they or the queue were busy.

        Nothing is awaited between reading an order and claiming it, so a cancellation is either seen here or waits.
        """
        self._require_term(term)
        claims, again, claimed, due = self._pipeline.claims, list[str](), set[int](), dict[str, Order]()
        for key in keys:
            stored = ORDER.read_or_empty(self._view.store, key)
            if (claim := orders.claim_of(stored)) in claims:
                again.append(key)
            elif self._is_due(stored, run.day) and (order := self._order(stored, run, is_too_late)) is not None:
                due[key] = order
                claimed.add(claim)
        if not due:
            return again
        claims |= claimed
        try:
            with self._turns.under_way(len(due)):
                results = await self._pipeline.decide_all([(order, "") for order in due.values()])
        finally:
            claims -= claimed
        for key, result in zip(due, results, strict=True):
            if isinstance(result, NotAppliedError):
                again.append(key)
            elif isinstance(result, ServiceError):
                raise result
            elif result.status == PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT:  # The payer's number has changed.
                _count(run, StoredPayments(self._view).lookup(due[key].payment_id).outcome)
            else:
                _count(run, result)
        return again

    def _order(self, stored: pb.StoredOrder, run: pb.Run, is_too_late: bool) -> Order | None:
        try:
            order = orders.instalment(self._view, stored, run.day, is_too_late=is_too_late)
        except Exception as error:
            self._job.set_aside(f"order {stored.number} of account {stored.account_number}", error)
            order = PaymentStatus.REFUSED_BY_LEDGER
        if isinstance(order, Order):
            return order
        run.refused[order.name.lower()] += 1
        return None

    async def _remind(self, currency: str, day: int, term: int) -> None:
        """Write a notice for each order that is due on `day`. A daily order's receipt serves as its reminder."""
        async for segment in self._due(currency, day):
            async for keys in self._turns.slices([*segment], SLICE_ORDERS_MAX):
                orders = (ORDER.read_or_empty(self._view.store, key) for key in keys)
                if commands := [command for one in orders if (command := self._reminder(one, day)) is not None]:
                    await self._admission.submit(commands=commands, term=term)

    def _reminder(self, stored: pb.StoredOrder, day: int) -> raft_pb2.Command | None:
        view, notice_id = self._view, orders.id_of(stored, "reminder", day).to_bytes(16, "big")
        if stored.terms.every_days == 1 or not self._is_due(stored, day):
            return None
        try:
            if view.store.remembered(notice_id) is not None:
                return None
            order_store = OrderStore(view)
            state = order_store.state(stored, order_store.quote(stored)[2].fee_minor)
            event = orders.event_of(view, stored, pb.OCCASION_DUE_TOMORROW, state, day)
        except Exception as error:
            self._job.set_aside(f"the reminder of order {stored.number} of account {stored.account_number}", error)
            return None
        return orders.notice_command(view, stored, event, notice_id)


def _count(run: pb.Run, outcome: Outcome) -> None:
    if outcome.status in _PAID:
        run.paid += 1
        run.paid_minor += outcome.amount_minor
        run.fees_minor += outcome.fee_minor
    else:
        run.refused[outcome.status_name] += 1
