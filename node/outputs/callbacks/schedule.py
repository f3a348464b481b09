"""Chooses the next callback to send, round-robin among the receivers and within their concurrency limits.

Leases are kept only in memory, so a new leader hands out again every delivery that has no report in the log.
"""

from __future__ import annotations

import heapq
from collections import OrderedDict
from itertools import count

from kibubu.business.v1 import callbacks_pb2

from node.ledger.tiers import NS
from node.outputs.callbacks.limits import BUSINESS_IN_FLIGHT_MAX, LEASE_S
from node.outputs.callbacks.queues import Item, Outbox, Queue, Receiver
from node.outputs.callbacks.records import OUTBOX
from node.storage.books.ledger_store import LedgerStore


class Schedule:
    def __init__(self, store: LedgerStore) -> None:
        self._store = store
        self._outboxes: dict[str, Outbox] = {}
        self._quick: OrderedDict[Receiver, None] = OrderedDict()
        self._slow: OrderedDict[Receiver, None] = OrderedDict()
        self._asleep: list[tuple[int, int, Queue]] = []  # a heap by due time
        self._ties = count()
        self._leases: OrderedDict[tuple[str, int, int], tuple[int, Item]] = OrderedDict()  # oldest first

    @property
    def pending(self) -> int:
        """The number of pending deliveries. Any thread may read this."""
        return sum(outbox.pending for outbox in list(self._outboxes.values()))

    @property
    def may_have_due(self) -> bool:
        return bool(self._quick or self._slow)

    def outbox(self, business: str) -> Outbox:
        outbox = self._outboxes.get(business)
        if outbox is None:
            outbox = self._outboxes[business] = Outbox(business, OUTBOX.read_or_empty(self._store, business))
            for receiver in outbox.receivers.values():
                self.line_up(receiver)
        return outbox

    def line_up(self, receiver: Receiver) -> None:
        (self._quick if receiver.is_slow else self._slow).pop(receiver, None)
        (self._slow if receiver.is_slow else self._quick)[receiver] = None

    def take(self, now_ns: int, *, slow: bool) -> Item | None:
        """Return the next due item of a slow or a fast receiver, or None. The caller must lease or settle it."""
        line = self._slow if slow else self._quick
        while line:
            receiver = next(iter(line))
            item = self._next_of(receiver, now_ns) if receiver.has_room else None
            if item is not None:
                line.move_to_end(receiver)
                return item
            del line[receiver]
        return None

    def _next_of(self, receiver: Receiver, now_ns: int) -> Item | None:
        """Return the receiver's next due item.

        First attempts precede retries, as a customer may be waiting at a counter.
        """
        for _, queue in sorted(receiver.queues.items()):
            if due_ns := queue.refill(self._store, now_ns):
                queue.is_asleep = True
                heapq.heappush(self._asleep, (due_ns, next(self._ties), queue))
            if queue.due:
                return queue.due.popleft()
        return None

    def lease(self, item: Item, now_ns: int) -> callbacks_pb2.Ticket:
        receiver = item.queue.receiver
        receiver.in_flight += 1
        receiver.in_flight_peak = max(receiver.in_flight_peak, receiver.in_flight)
        receiver.outbox.in_flight += 1
        self._leases[receiver.outbox.business, item.number, item.turn] = now_ns + LEASE_S * NS, item
        return callbacks_pb2.Ticket(business=receiver.outbox.business, number=item.number, turn=item.turn)

    def release(self, ticket: callbacks_pb2.Ticket, *, is_slow: bool) -> Item | None:
        """End a lease and return its item. Return None if the lease has expired or was granted by another leader."""
        _, item = self._leases.pop((ticket.business, ticket.number, ticket.turn), (0, None))
        if item is not None:
            item.queue.receiver.adapt(is_slow=is_slow)
            self._make_room(item.queue.receiver)
        return item

    def _make_room(self, receiver: Receiver) -> None:
        outbox = receiver.outbox
        for one in outbox.receivers.values() if outbox.in_flight >= BUSINESS_IN_FLIGHT_MAX else (receiver,):
            self.line_up(one)
        receiver.in_flight -= 1
        outbox.in_flight -= 1

    def pass_time(self, now_ns: int) -> None:
        while self._asleep and self._asleep[0][0] <= now_ns:
            queue = heapq.heappop(self._asleep)[2]
            queue.is_asleep = False
            self.line_up(queue.receiver)
        while self._leases and next(iter(self._leases.values()))[0] <= now_ns:
            _, (_, item) = self._leases.popitem(last=False)
            item.queue.due.append(item)
            self._make_room(item.queue.receiver)
