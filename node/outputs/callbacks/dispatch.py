"""Dispatches callbacks during one leadership term: hands due deliveries to edges, and records the results.

The labels of the metrics name no business and no URL.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Callable, Iterator
from contextvars import copy_context
from dataclasses import dataclass
from functools import cache, partial
from itertools import count

from kibubu.business.v1 import callbacks_pb2 as pb
from kibubu.business.v1.operations_pb2 import Operation
from prometheus_client import CollectorRegistry, Counter, Gauge

from node.ledger.tiers import NS
from node.outputs.callbacks import limits, records
from node.outputs.callbacks.causes import Cause, Causes
from node.outputs.callbacks.deliveries import (
    FIRST_TURN,
    DeliveryDraft,
    DeliveryWriter,
    is_skipped,
    is_success,
    waits_for,
)
from node.outputs.callbacks.limits import UNMARKED_ENTRIES_MAX
from node.outputs.callbacks.queues import Held, Item, Schedule
from node.outputs.callbacks.records import MARK, MARK_KEY, SendingSettings
from node.service import sources
from node.service.api_keys.keys import API_KEY, BUSINESS_ACCOUNT
from node.service.operations import stored as operations
from node.service.operations.personal_data import add_payer_name
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.errors import NotAppliedError
from node.service.rpc.raft_waits import AppliedSignal
from node.service.supervision import RESTART_S, Jobs
from node.storage.archive.catalog import ArchiveError
from node.storage.batch_codec import open_batch
from node.storage.books.ledger_store import LedgerStore

IDLE_S = 1.0  # the polling interval for retries and expired leases
GATHER_S = 0.02  # the polling interval for a busy log


class CallbackMetrics:
    def __init__(self, registry: CollectorRegistry) -> None:
        counter = partial(Counter, registry=registry)
        ended = counter("kibubu_callbacks_ended", "Callback deliveries that have ended, by final state", ["state"])
        self.ended = {
            state: ended.labels(name.removeprefix("DELIVERY_STATE_").lower())
            for name, state in pb.DeliveryState.items()
            if state > pb.DELIVERY_STATE_PENDING
        }
        self.pending = Gauge(
            "kibubu_callback_queue_length", "Callback deliveries that are still pending", registry=registry
        )
        self.claims = counter("kibubu_callback_claims", "Requests by API edges for callbacks to send")
        self.validations = counter(
            "kibubu_validations", "Payments that needed validation by their payee, by outcome", ["outcome"]
        )
        for outcome in ("accepted", "refused", "no_verdict", "no_edge"):
            self.validations.labels(outcome)


@dataclass(frozen=True, slots=True)
class CallbackContext:
    """The dependencies of `Dispatcher` that outlive a leadership term."""

    view: LedgerView
    admission: Admission
    applied: AppliedSignal
    causes: Causes
    show: Callable[[Operation], object]  # adds an operation's fields that are not stored
    metrics: CallbackMetrics
    has_work: asyncio.Event  # wakes the waiting ClaimParcels calls


class Dispatcher:
    """Hands due callbacks to edges and records their results, for one leadership term."""

    def __init__(self, shared: CallbackContext, term: int) -> None:
        self._shared, self._view, self._store = shared, shared.view, shared.view.store
        self._term, self._job = term, shared.view.cached(Jobs)["callbacks"]
        self._settings = SendingSettings(shared.view)
        self.schedule = Schedule(self._store)
        self.writer = DeliveryWriter(shared.view, shared.admission, term, self._on_written)
        self._intake = Intake(self._store, shared.causes, self.schedule, self.writer)
        self._retry_ns = 0  # when to read the log again after a failure, otherwise 0

    def leads(self) -> bool:
        return self._shared.admission.ready_term == self._term

    async def run(self) -> None:
        """Dispatch until the term ends, and then raise an ExceptionGroup of ServiceErrors."""
        async with asyncio.TaskGroup() as group:
            for work in (self.writer.run, self._load_outboxes, self._follow):
                group.create_task(work())

    async def _load_outboxes(self) -> None:
        for page in records.OUTBOX.pages(self._store):
            for outbox in page:
                if outbox.value.spans:
                    self.schedule.outbox(outbox.key)
            self._shared.has_work.set()
            await asyncio.sleep(0)

    async def _follow(self) -> None:
        while self.leads():
            self.poll()
            if self._retry_ns or not self._intake.position:
                await asyncio.sleep(IDLE_S)
                continue
            is_catching_up = self._intake.position < self._store.applied_position and not self.writer.is_behind
            await asyncio.sleep(0 if is_catching_up else GATHER_S)
            if self._intake.position > self._store.applied_position:
                await self._shared.applied.wait(self._intake.position, IDLE_S)
        raise NotAppliedError("this node's term as leader has ended")

    def poll(self) -> None:
        now_ns = self._view.time_ns()
        if now_ns >= self._retry_ns:
            self._retry_ns = 0
            try:
                self._intake.poll(now_ns)
            except Exception as error:  # A restart would repeat the attempts that are not stored yet.
                self._job.report("could not read a log entry, and will try again", error)
                self._retry_ns = now_ns + int(RESTART_S * NS)
        self.schedule.pass_time(now_ns)
        self._announce()

    async def flush(self, business: str | None = None) -> None:
        """Wait until every delivery and attempt so far is in the log, or at least those of one business."""
        self._intake.store_all(business)
        await self.writer.flush()

    def _on_written(self, draft: DeliveryDraft) -> None:
        for queue in draft.pages:
            queue.stored_end_page = queue.end_page
            self.schedule.line_up(queue.receiver)
        for state, ended in draft.ended.items():
            self._shared.metrics.ended[state].inc(ended)
        self._announce()

    def _announce(self) -> None:
        if not self._shared.has_work.is_set() and self.schedule.may_have_due and not self._job.is_paused():
            self._shared.has_work.set()

    def claim(self, room: int, room_for_slow: int) -> pb.ClaimParcelsResponse:
        """Lease the due deliveries. Their parcels are built within the response, because copying them is slow."""
        now_ns, size, response = self._view.time_ns(), 0, pb.ClaimParcelsResponse()
        parcels = response.parcels
        self._settings.refresh()
        keys_of, is_off = cache(partial(self._settings.signing_keys, now_ns=now_ns)), self._settings.is_switched_off
        for item in self._due(now_ns, min(room, limits.CLAIM_PARCELS_MAX), room_for_slow):
            business, operation = item.receiver.outbox.business, None
            if isinstance(item, Held):
                delivery, operation = item.cause.delivery, item.cause.operation
                if is_off(business, delivery.event.url):
                    self._intake.store_through(item)
                    continue
            else:
                delivery = records.DELIVERY.read_or_empty(self._store, records.delivery_key(business, item.number))
                if not waits_for(delivery, item.turn) or is_off(business, delivery.event.url):
                    self.writer.add(partial(DeliveryDraft.withhold, item=item))
                    continue
            self.schedule.lease(item, now_ns)
            parcel = parcels.add(signing_keys=keys_of(business), timeout_ms=limits.ATTEMPT_S * 1_000)
            ticket = parcel.ticket
            ticket.business, ticket.number, ticket.turn = business, item.number, item.turn
            try:
                self._fill_event(parcel.event, delivery.event, operation)
            except ArchiveError as error:  # It is tried again when its lease ends.
                self._job.set_aside(f"delivery {item.number} of {business}", error)
                del parcels[-1]
                continue
            if (size := size + parcel.ByteSize()) >= limits.CLAIM_BYTES_MAX:
                break
        return response

    def _fill_event(self, event: pb.Event, stored: pb.Event, operation: Operation | None) -> None:
        event.CopyFrom(stored)
        if not event.HasField("operation"):
            add_payer_name(self._view, event)
        elif operation := operation or operations.read(self._store, event.operation.operation_id):
            (shown := event.operation).CopyFrom(operation)  # The stored event has only the operation's ID.
            self._shared.show(shown)

    def _due(self, now_ns: int, room: int, room_for_slow: int) -> Iterator[Item | Held]:
        """Yield the due deliveries, up to `room`.

        Slow receivers go first, because heavy load would otherwise starve them. Their share and concurrency are small.
        """
        if self._job.is_paused():
            return
        while room > 0 and not self.writer.is_behind:
            item = self.schedule.take(now_ns, slow=True) if room_for_slow > 0 else None
            item = item or self.schedule.take(now_ns, slow=False)
            if item is None:
                return
            if isinstance(item, Held) or not self._join_first_attempt(item):
                room, room_for_slow = room - 1, room_for_slow - 1
                yield item

    def _join_first_attempt(self, item: Item) -> bool:
        """Let the attempt that began before the delivery was stored settle its item. Return whether one does."""
        held = self.schedule.sent_early.pop((item.receiver.outbox.business, item.number, item.turn), None)
        if held is None:
            return False
        if held.attempt is None:
            held.item = item
            return held.is_leased
        self.writer.add(partial(DeliveryDraft.settle, item=item), is_urgent=False)
        return True

    def report(self, report: pb.Report) -> None:
        ticket, attempt = report.ticket, report.attempt
        is_slow = attempt.duration_ms > limits.SLOW_MS or not (is_success(attempt) or is_skipped(attempt))
        item = self.schedule.release(ticket, is_slow=is_slow)
        if not is_slow:  # After a 410, send nothing more until the URL's deactivation is logged.
            self._announce()
        if isinstance(item, Held):
            item.attempt = attempt
            if not (number := item.cause.delivery.number):
                self._intake.note_report(item, is_urgent=is_slow)
                return
            ticket, item = pb.Ticket(business=ticket.business, number=number, turn=FIRST_TURN), item.item
        # Nothing depends on recording a success quickly.
        self.writer.add(partial(self._note, ticket, attempt, item), is_urgent=is_slow)

    def _note(self, ticket: pb.Ticket, attempt: pb.Attempt, item: Item | None, draft: DeliveryDraft) -> None:
        draft.note_attempt(self.schedule.outbox(ticket.business), ticket, attempt)
        if item is not None:
            draft.settle(item)

    def resend(self, business: str, number: int, url: str) -> None:
        self.writer.add(partial(DeliveryDraft.resend, outbox=self.schedule.outbox(business), number=number, url=url))

    def keep(self, business: str, delivery: pb.Delivery) -> None:
        self._intake.store_all(business)  # Deliveries are numbered in the order of their events.
        self.writer.add(partial(DeliveryDraft.add, outbox=self.schedule.outbox(business), delivery=delivery))


class Intake:
    """Follows the log and queues a delivery for each event that causes a callback.

    The processed position is written together with those deliveries, so each event gets exactly one, on any leader.

    A delivery is first held in memory, so that most are written only once, with the result of their first attempt. Held
    deliveries are stored in log order, so the processed position never passes one of them.
    """

    def __init__(self, store: LedgerStore, causes: Causes, schedule: Schedule, writer: DeliveryWriter) -> None:
        self._store, self._causes, self._schedule, self._writer = store, causes, schedule, writer
        mark = MARK.read_or_empty(store, MARK_KEY)
        self.position, self._offset = mark.position, mark.offset  # where to read next; 0 until a business exists
        self._unmarked = 0
        self._held: deque[Held] = deque()
        self._reports = 0  # since deliveries were last stored
        # The random start keeps an earlier leader's ticket from matching another delivery.
        self._tickets = count(int.from_bytes(sources.random_bytes(7), "big"))
        self._loop, self._has_timer = asyncio.get_running_loop(), False
        self._context = copy_context()  # The audit log must not name a caller who only hastens the write.

    def poll(self, now_ns: int) -> None:
        self.position = self.position or self._first_position()
        if not self.position:
            return
        last = min(self._store.applied_position, self._store.stored_from(self.position) + limits.POLL_ENTRIES_MAX - 1)
        for batch in self._store.export(self.position, last, limits.POLL_BYTES_MAX):
            if self._writer.is_behind:
                break
            self._unmarked += 1
            # All causes are found first, so that an error leaves none of them held.
            for cause in [*self._causes.within(open_batch(batch))] if batch.entry else ():
                if cause.offset >= self._offset:
                    self._hold(batch.position, cause, now_ns)
                    self._unmarked = 0
            self.position, self._offset = batch.position + 1, 0
            if len(self._held) >= min(limits.HELD_MAX, self._writer.room):
                self.store_all()
            self._set_timer()
        if self._unmarked > UNMARKED_ENTRIES_MAX and not self._held:
            self._writer.add(partial(DeliveryDraft.mark, position=self.position))
            self._unmarked = 0

    def _hold(self, position: int, cause: Cause, now_ns: int) -> None:
        cause.delivery.queue_time_ns = now_ns
        receiver = self._schedule.outbox(cause.business).receiver_for(cause.delivery.event.url)
        held = Held(receiver, position, cause, self._loop.time() + limits.HOLD_S, next(self._tickets))
        self._held.append(held)
        receiver.held.append(held)
        receiver.unstored += 1
        self._schedule.line_up(receiver)
        # Without a caller's key, the stored attempt tells a retry from a second payment, so it must not be lost.
        if cause.operation is not None and cause.operation.attempt_id:
            self.store_all()

    def _set_timer(self) -> None:
        if self._held and not self._has_timer:
            self._has_timer = True
            self._loop.call_at(self._held[0].end_s, self._on_timer, self._held[0])

    def _on_timer(self, oldest: Held) -> None:
        if self._held and self._held[0] is oldest:
            self._store_until(oldest.end_s + limits.HOLD_S / 4)  # Those that are nearly due share the log entry.
        self._has_timer = False
        self._set_timer()

    def note_report(self, held: Held, *, is_urgent: bool) -> None:
        self._reports += 1
        if is_urgent:
            self.store_through(held)
        elif self._reports >= limits.HELD_REPORTS_MAX:
            self._store_until(-math.inf)

    def store_through(self, held: Held) -> None:
        self._store_until(held.end_s)

    def store_all(self, business: str | None = None) -> None:
        """Store every held delivery, or those up to a business's newest."""
        if newest := next((one for one in reversed(self._held) if business in (None, one.cause.business)), None):
            self.store_through(newest)

    def _store_until(self, end_s: float) -> None:
        """Pass to the writer the deliveries that must be stored by `end_s`, and the attempted ones that follow them."""
        changes, self._reports = [], 0
        while self._held and (self._held[0].end_s <= end_s or self._held[0].attempt is not None):
            held = self._held.popleft()
            if (unsent := held.receiver.held) and unsent[0] is held:
                unsent.popleft()
            held.cause.operation = None  # It may be large, and the writer may be behind.
            changes.append(partial(self._queue, held))
        if changes:
            self._context.run(self._writer.add, *changes)

    def _queue(self, held: Held, draft: DeliveryDraft) -> None:
        cause = held.cause
        draft.add(held.receiver.outbox, cause.delivery, held.attempt)
        draft.mark(held.position, cause.offset + 1)
        held.receiver.unstored -= 1
        if held.is_leased:
            self._schedule.sent_early[cause.business, cause.delivery.number, FIRST_TURN] = held

    def _first_position(self) -> int:
        """Return the position of the first API key or business account, or 0. No earlier entry can cause a callback."""
        accounts = (one for page in BUSINESS_ACCOUNT.pages(self._store) for one in page)
        firsts = (
            *(API_KEY.at(self._store, one.key, 1).position for page in API_KEY.pages(self._store) for one in page),
            *(BUSINESS_ACCOUNT.at(self._store, int(one.key), 1).position for one in accounts),
        )
        return min(firsts, default=0)
