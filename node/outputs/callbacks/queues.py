"""Implements the queues of each business's callbacks, and chooses the next callback to send.

Each receiver has one queue per number of failed attempts. All items in a queue share the same retry delay, so they fall
due in order of arrival. A queue is a sequence of numbered pages on disk, and only its head is in memory.

A new delivery is held in memory for a moment. It joins a queue only if its first attempt has not succeeded by then.
"""

from __future__ import annotations

import hashlib
import heapq
import re
from collections import OrderedDict, deque
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import count
from typing import NamedTuple

from kibubu.business.v1 import callbacks_pb2 as pb

from node.ledger.tiers import NS
from node.outputs.callbacks.causes import Cause
from node.outputs.callbacks.limits import BUSINESS_IN_FLIGHT_MAX, LEASE_S, RECEIVERS_MAX, WINDOW_MAX, WINDOW_MIN
from node.outputs.callbacks.records import OUTBOX, PAGE
from node.storage.books.ledger_store import LedgerStore

_AFTER_HOST = re.compile(r"[/?#]")
_OTHERS = "others"
_URLS_REMEMBERED_MAX = 1_024


@lru_cache(_URLS_REMEMBERED_MAX)
def _receiver_name(url: str) -> str:
    host = _AFTER_HOST.split(url.partition("//")[2], maxsplit=1)[0].lower()
    return hashlib.blake2b(host.encode(), digest_size=4).hexdigest()


class Item(NamedTuple):
    queue: Queue
    page: int
    number: int
    turn: int

    @property
    def receiver(self) -> Receiver:
        return self.queue.receiver


@dataclass(eq=False, slots=True)
class Held:
    """A new delivery, which may be sent before it is stored, because any leader can derive it from the log."""

    receiver: Receiver
    position: int
    cause: Cause
    end_s: float  # when it must be stored, by the event loop's clock
    number: int  # only for its ticket; the delivery is numbered when it is stored
    turn: int = 0  # No queued delivery has this turn, so another leader ignores the ticket.
    is_leased: bool = False
    attempt: pb.Attempt | None = None
    item: Item | None = None  # set if it was stored, and fell due, during its lease


class Queue:
    def __init__(self, receiver: Receiver, failures: int, first_page: int = 0, end_page: int = 0) -> None:
        self.receiver, self.failures = receiver, failures
        self.first_page = first_page  # the oldest unfinished page
        self.end_page = self.stored_end_page = end_page  # the pages between these two are still being logged
        self.due: deque[Item] = deque()
        self.is_asleep = False  # true until its next page is due
        self._next_page = first_page
        self._unsettled: dict[int, int] = {}  # the number of unfinished items, by page

    def key_of(self, page: int) -> str:
        return f"{self.receiver.outbox.business}/{self.receiver.name}/{self.failures}/{page}"

    def refill(self, store: LedgerStore, now_ns: int) -> int:
        """Load the next page if it is needed and due. Return its due time if that is in the future, otherwise 0."""
        if self.due or self.is_asleep or self._next_page >= self.stored_end_page:
            return 0
        page = PAGE.read_or_empty(store, self.key_of(self._next_page))
        if self.failures and page.due_time_ns > now_ns:
            return page.due_time_ns
        self.due.extend(Item(self, self._next_page, *pair) for pair in zip(page.numbers, page.turns, strict=True))
        self._unsettled[self._next_page] = len(self.due)
        self._next_page += 1
        return 0

    def settle(self, item: Item) -> None:
        self._unsettled[item.page] -= 1
        while self._unsettled.get(self.first_page) == 0:
            del self._unsettled[self.first_page]
            self.first_page += 1


@dataclass(eq=False, slots=True)
class Receiver:
    """One host and port to which a business's callbacks are sent, with its queues and concurrency limit."""

    outbox: Outbox
    name: str
    queues: dict[int, Queue] = field(default_factory=dict)  # by number of failed attempts
    held: deque[Held] = field(default_factory=deque)  # those not yet handed out
    unstored: int = 0  # the number of held deliveries, including those handed out
    in_flight: int = 0
    in_flight_peak: int = 0
    window: int = WINDOW_MIN
    is_slow: bool = False

    @property
    def has_room(self) -> bool:
        return self.in_flight < self.window and self.outbox.in_flight < BUSINESS_IN_FLIGHT_MAX

    def adapt(self, *, is_slow: bool) -> None:
        """Raise the receiver's concurrency limit by one after a fast response, and halve it after a slow one."""
        self.is_slow = is_slow
        self.window = max(self.window // 2, WINDOW_MIN) if is_slow else min(self.window + 1, WINDOW_MAX)


class Outbox:
    """One business's callback queues and counters."""

    def __init__(self, business: str, record: pb.Outbox) -> None:
        self.business = business
        self.deliveries, self.pending, self.queue_time_ns = record.deliveries, record.pending, record.queue_time_ns
        self.in_flight = 0
        self.receivers: dict[str, Receiver] = {}
        self._idle_windows: dict[str, int] = {}  # the limits of idle receivers, by name, oldest first
        for span in record.spans:
            receiver = self._receiver(span.receiver)
            receiver.queues[span.failures] = Queue(receiver, span.failures, span.first_page, span.end_page)
            receiver.is_slow |= span.failures > 0

    def _receiver(self, name: str) -> Receiver:
        if name not in self.receivers:
            self.receivers[name] = Receiver(self, name, window=self._idle_windows.pop(name, WINDOW_MIN))
        return self.receivers[name]

    def receiver_for(self, url: str) -> Receiver:
        name = _receiver_name(url)
        return self._receiver(name if name in self.receivers or len(self.receivers) < RECEIVERS_MAX else _OTHERS)

    def queue_for(self, url: str, failures: int) -> Queue:
        receiver = self.receiver_for(url)
        if failures not in receiver.queues:
            receiver.queues[failures] = Queue(receiver, failures)
        return receiver.queues[failures]

    def drop_empty_queues(self) -> None:
        """Remove empty queues. One that is needed again restarts at page 0, as new versions of the same records."""
        for receiver in self.receivers.values():
            receiver.queues = {key: one for key, one in receiver.queues.items() if one.first_page < one.end_page}
            if not receiver.queues and not receiver.unstored:
                self._keep_window(receiver)
        self.receivers = {name: one for name, one in self.receivers.items() if one.queues or one.unstored}

    def _keep_window(self, receiver: Receiver) -> None:
        """Remember an idle receiver's concurrency limit, capped at twice its actual peak.

        A fast receiver empties its queue many times a second, and would otherwise restart from the minimum each time.
        """
        self._idle_windows[receiver.name] = max(min(receiver.window, 2 * receiver.in_flight_peak), WINDOW_MIN)
        if len(self._idle_windows) > RECEIVERS_MAX:
            del self._idle_windows[next(iter(self._idle_windows))]

    def record(self) -> pb.Outbox:
        record = pb.Outbox(deliveries=self.deliveries, pending=self.pending, queue_time_ns=self.queue_time_ns)
        for name, receiver in self.receivers.items():
            for failures, queue in receiver.queues.items():
                record.spans.add(receiver=name, failures=failures, first_page=queue.first_page, end_page=queue.end_page)
        return record


class Schedule:
    """Chooses the next callback to send, round-robin among the receivers and within their concurrency limits.

    Leases are kept only in memory, so a new leader hands out again every delivery that has no report in the log.
    """

    def __init__(self, store: LedgerStore) -> None:
        self._store = store
        self._outboxes: dict[str, Outbox] = {}
        self._quick: OrderedDict[Receiver, None] = OrderedDict()
        self._slow: OrderedDict[Receiver, None] = OrderedDict()
        self._asleep: list[tuple[int, int, Queue]] = []  # a heap by due time
        self._ties = count()
        self._leases: OrderedDict[tuple[str, int, int], tuple[int, Item | Held]] = OrderedDict()  # oldest first
        # The deliveries that were stored during their first attempt, by business, number and turn, until they fall due.
        self.sent_early: dict[tuple[str, int, int], Held] = {}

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

    def take(self, now_ns: int, *, slow: bool) -> Item | Held | None:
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

    def _next_of(self, receiver: Receiver, now_ns: int) -> Item | Held | None:
        """Return the receiver's next due item.

        First attempts precede retries, as a customer may be waiting at a counter.
        """
        for failures, queue in sorted(receiver.queues.items()):
            if failures and receiver.held:
                break
            if due_ns := queue.refill(self._store, now_ns):
                queue.is_asleep = True
                heapq.heappush(self._asleep, (due_ns, next(self._ties), queue))
            if queue.due:
                return queue.due.popleft()
        return receiver.held.popleft() if receiver.held else None

    def lease(self, item: Item | Held, now_ns: int) -> None:
        if isinstance(item, Held):
            item.is_leased = True
        receiver = item.receiver
        receiver.in_flight += 1
        receiver.in_flight_peak = max(receiver.in_flight_peak, receiver.in_flight)
        receiver.outbox.in_flight += 1
        self._leases[receiver.outbox.business, item.number, item.turn] = now_ns + LEASE_S * NS, item

    def release(self, ticket: pb.Ticket, *, is_slow: bool) -> Item | Held | None:
        """End a lease and return its item. Return None if the lease has expired or was granted by another leader."""
        _, item = self._leases.pop((ticket.business, ticket.number, ticket.turn), (0, None))
        if item is not None:
            item.receiver.adapt(is_slow=is_slow)
            self._end_lease(item)
        return item

    def _end_lease(self, item: Item | Held) -> None:
        if isinstance(item, Held):
            item.is_leased = False
        receiver = item.receiver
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
            if (queued := item.item if isinstance(item, Held) else item) is not None:
                queued.queue.due.append(queued)
                self.line_up(queued.receiver)
            self._end_lease(item)
