"""Implements the life cycle of a callback delivery, and the only writer of deliveries and queues in a term.

A delivery is queued, attempted, retried, ended and resent.

The changes collect in a transaction that becomes one log entry, so the deliveries, the queues and the processed log
position always agree.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from http import HTTPStatus

from kibubu.business.v1 import callbacks_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from node.ledger.tiers import NS
from node.outputs.callbacks import limits, records
from node.outputs.callbacks.limits import PAGE_DELIVERIES_MAX, UNWRITTEN_CHANGES_MAX, WRITE_BYTES_MAX
from node.outputs.callbacks.queues import Item, Outbox, Queue
from node.service.operations.personal_data import remove_payer_name
from node.service.payments.view import LedgerView
from node.service.records.transaction import Transaction, Writer
from node.service.rpc.admission import Admission
from node.service.rpc.errors import NotAppliedError, NotLeaderError, QueueFullError, UnknownOutcomeError
from node.service.supervision import Jobs
from node.storage.books.ledger_store import LedgerStore

_RECEIVER_BYTES = 512  # reserved in an entry for each receiver of an outbox
_SUCCESS = range(HTTPStatus.OK, HTTPStatus.MULTIPLE_CHOICES)
FIRST_TURN = 1
REFUSED_PAUSE_S = 0.2
LINGER_S = 0.05  # how long a change that is not urgent waits for others to share its log entry


def is_success(attempt: pb.Attempt) -> bool:
    return attempt.status in _SUCCESS


def is_skipped(attempt: pb.Attempt) -> bool:
    return not attempt.method and not attempt.error


def waits_for(delivery: pb.Delivery, turn: int) -> bool:
    return delivery.state == pb.DELIVERY_STATE_PENDING and delivery.turn == turn


def set_last_attempt(delivery: pb.Delivery, attempt: pb.Attempt) -> None:
    """Make this the delivery's last attempt, with its texts cut to the lengths that are stored."""
    kept, text_max = delivery.last_attempt, limits.TEXT_KEPT_CHARACTERS_MAX
    kept.send_time_ns, kept.duration_ms, kept.status = attempt.send_time_ns, attempt.duration_ms, attempt.status
    kept.method, kept.error = attempt.method[:text_max], attempt.error[:text_max]
    kept.url, kept.body = attempt.url[: limits.URL_BYTES_MAX], attempt.body[: limits.BODY_KEPT_BYTES_MAX]
    kept.answer = attempt.answer[: limits.ANSWER_KEPT_BYTES_MAX]


class DeliveryDraft(Transaction):
    """A transaction over callback deliveries and their queues."""

    COMMAND_BYTES = 256  # a generous share of an entry, which also covers pages and outboxes

    def __init__(self, store: LedgerStore, now_ns: int) -> None:
        super().__init__(store, now_ns, records.AUTHOR)
        self._deliveries: dict[str, pb.Delivery] = {}
        self._outboxes: set[Outbox] = set()
        self._mark = pb.LogMark()
        self.pages: dict[Queue, list[pb.QueuePage]] = {}
        self.ended: Counter[pb.DeliveryState.ValueType] = Counter()

    def mark(self, position: int, offset: int = 0) -> None:
        self._mark.position, self._mark.offset = position, offset

    def add(self, outbox: Outbox, delivery: pb.Delivery, attempt: pb.Attempt | None = None) -> None:
        """Number and store a delivery, and queue it unless it already has a state or its first attempt ends it."""
        if not delivery.event.HasField("operation"):  # An operation's event has no name to remove.
            remove_payer_name(self._store, delivery)
        outbox.deliveries = delivery.number = outbox.deliveries + 1
        outbox.queue_time_ns = delivery.queue_time_ns = max(outbox.queue_time_ns, delivery.queue_time_ns or self.now_ns)
        if attempt is not None:
            outbox.pending += 1
            delivery.state, delivery.turn = pb.DELIVERY_STATE_PENDING, FIRST_TURN
            self._count(outbox, delivery, attempt)
        elif not delivery.state:
            self._enqueue(outbox, delivery, failures=0)
        self._keep(outbox, delivery)

    def resend(self, outbox: Outbox, number: int, url: str) -> None:
        delivery = self._delivery(outbox, number)
        if delivery.state != pb.DELIVERY_STATE_PENDING or delivery.failures or url != delivery.event.url:
            delivery.event.url = url
            self._enqueue(outbox, delivery, failures=0)
            self._keep(outbox, delivery)

    def note_attempt(self, outbox: Outbox, ticket: pb.Ticket, attempt: pb.Attempt) -> None:
        delivery = self._delivery(outbox, ticket.number)
        if waits_for(delivery, ticket.turn):
            self._count(outbox, delivery, attempt)
            self._keep(outbox, delivery)

    def _count(self, outbox: Outbox, delivery: pb.Delivery, attempt: pb.Attempt) -> None:
        if is_skipped(attempt):
            self._end(outbox, delivery, pb.DELIVERY_STATE_SKIPPED)
        else:
            delivery.attempts += 1
            set_last_attempt(delivery, attempt)
            self._end_or_retry(outbox, delivery, attempt)

    def _end_or_retry(self, outbox: Outbox, delivery: pb.Delivery, attempt: pb.Attempt) -> None:
        if is_success(attempt):
            self._end(outbox, delivery, pb.DELIVERY_STATE_DELIVERED)
        elif attempt.status == HTTPStatus.GONE:
            self._end(outbox, delivery, pb.DELIVERY_STATE_SWITCHED_OFF)
            key = records.address_key(outbox.business, attempt.url)
            self.overwrite(records.SWITCH, key, pb.AddressSwitch(is_off=True))
        elif delivery.failures >= len(limits.PAUSES_S):
            self._end(outbox, delivery, pb.DELIVERY_STATE_FAILED)
        else:
            self._enqueue(outbox, delivery, delivery.failures + 1)

    def withhold(self, item: Item) -> None:
        """Drop a queue item unsent, because its URL is switched off or its delivery has ended or been queued again."""
        outbox = item.queue.receiver.outbox
        delivery = self._delivery(outbox, item.number)
        if waits_for(delivery, item.turn):
            self._end(outbox, delivery, pb.DELIVERY_STATE_SWITCHED_OFF)
            self._keep(outbox, delivery)
        self.settle(item)

    def settle(self, item: Item) -> None:
        item.queue.settle(item)
        self._touch(item.queue.receiver.outbox)

    def _enqueue(self, outbox: Outbox, delivery: pb.Delivery, failures: int) -> None:
        outbox.pending += delivery.state != pb.DELIVERY_STATE_PENDING
        delivery.state, delivery.failures = pb.DELIVERY_STATE_PENDING, failures
        delivery.due_time_ns = self.now_ns + (limits.PAUSES_S[failures - 1] * NS if failures else 0)
        delivery.turn += 1
        pages = self.pages.setdefault(outbox.queue_for(delivery.event.url, failures), [])
        if not pages or len(pages[-1].numbers) >= limits.PAGE_DELIVERIES_MAX:
            pages.append(pb.QueuePage(due_time_ns=delivery.due_time_ns))
        pages[-1].numbers.append(delivery.number)
        pages[-1].turns.append(delivery.turn)

    def _end(self, outbox: Outbox, delivery: pb.Delivery, state: pb.DeliveryState.ValueType) -> None:
        delivery.state, delivery.due_time_ns = state, 0
        outbox.pending -= 1
        self.ended[state] += 1

    def _delivery(self, outbox: Outbox, number: int) -> pb.Delivery:
        key = records.delivery_key(outbox.business, number)
        return self._deliveries.get(key) or records.DELIVERY.read_or_empty(self._store, key)

    def _keep(self, outbox: Outbox, delivery: pb.Delivery) -> None:
        key = records.delivery_key(outbox.business, delivery.number)
        self._deliveries[key] = delivery
        self.overwrite(records.DELIVERY, key, delivery)
        self._touch(outbox)

    def _touch(self, outbox: Outbox) -> None:
        if outbox not in self._outboxes:
            self._outboxes.add(outbox)
            self.size_bytes += self.COMMAND_BYTES + _RECEIVER_BYTES * len(outbox.receivers)

    def close(self) -> list[raft_pb2.Command]:
        """Number the new queue pages, and return the log entry's commands."""
        for queue, pages in self.pages.items():
            for page in pages:
                self.overwrite(records.PAGE, queue.key_of(queue.end_page), page)
                queue.end_page += 1
        for outbox in self._outboxes:
            outbox.drop_empty_queues()
            self.overwrite(records.OUTBOX, outbox.business, outbox.record())
        if self._mark.position:
            self.overwrite(records.MARK, records.MARK_KEY, self._mark)
        return self.commands()


class DeliveryWriter(Writer[DeliveryDraft]):
    """The only writer of deliveries and queues, for one term.

    Changes update the queues in memory before their log entry is applied. If that entry may be lost, this node has lost
    the leadership too, and the next leader starts from the stored records.
    """

    def __init__(
        self, view: LedgerView, admission: Admission, term: int, on_written: Callable[[DeliveryDraft], None]
    ) -> None:
        super().__init__(admission, term)
        self._view, self._on_written = view, on_written
        self._waiting = 0  # the changes that no transaction has taken yet
        self._has_changes, self._has_progressed = asyncio.Event(), asyncio.Event()
        self._has_ended = self._is_lingering = False

    @property
    def room(self) -> int:
        return UNWRITTEN_CHANGES_MAX - self._waiting

    @property
    def is_behind(self) -> bool:
        return self._waiting >= UNWRITTEN_CHANGES_MAX

    def add(self, *changes: Callable[[DeliveryDraft], None], is_urgent: bool = True) -> None:
        self._enqueue(changes)
        self._waiting += len(changes)
        if is_urgent or self._waiting >= PAGE_DELIVERIES_MAX:
            self._has_changes.set()
        elif not self._is_lingering:
            self._is_lingering = True
            asyncio.get_running_loop().call_later(LINGER_S, self._stop_lingering)

    def _stop_lingering(self) -> None:
        self._is_lingering = False
        self._has_changes.set()

    async def flush(self) -> None:
        """Wait until every change that was added so far is in the log."""
        added = self._changes_added
        while self._changes_done < added:
            if self._has_ended:
                raise UnknownOutcomeError("leadership was lost, so the outcome is unknown; retry the request")
            self._has_progressed.clear()
            await self._has_progressed.wait()

    async def run(self) -> None:
        """Write until the leadership is lost, which raises a ServiceError."""
        try:
            while await self._has_changes.wait():
                self._has_changes.clear()
                due = self._changes_added
                while self._changes_done < due:
                    await self._write()
        finally:
            self._has_ended = True
            self._has_progressed.set()

    def _run_change(self, transaction: DeliveryDraft, change: Callable[[DeliveryDraft], None]) -> None:
        self._waiting -= 1
        change(transaction)

    async def _write(self) -> None:
        draft = DeliveryDraft(self._view.store, self._view.time_ns())
        taken = [call for call in self._run_queued(draft, WRITE_BYTES_MAX) if call.results]
        commands = draft.close()
        while commands:
            try:
                if not await self._submit(commands, taken):
                    raise RuntimeError("the ledger refused a callback record")
                break
            except NotAppliedError as error:  # Giving up would repeat the attempts that are not stored yet.
                if self._admission.ready_term != self._term:
                    raise
                if not isinstance(error, QueueFullError | NotLeaderError):
                    self._view.cached(Jobs)["callbacks"].count_failure(error)
                await asyncio.sleep(REFUSED_PAUSE_S)
        self._complete(taken)
        self._on_written(draft)
        self._has_progressed.set()
