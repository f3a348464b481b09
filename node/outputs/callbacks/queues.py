"""Implements the queues of a business's callbacks.

Each receiver has one queue per number of failed attempts. All items in a queue share the same retry delay, so they fall
due in order of arrival. A queue is a sequence of numbered pages on disk, and only its head is in memory.
"""

from __future__ import annotations

import hashlib
import re
from collections import deque
from dataclasses import dataclass, field
from functools import lru_cache
from typing import NamedTuple

from kibubu.business.v1 import callbacks_pb2

from node.outputs.callbacks.limits import BUSINESS_IN_FLIGHT_MAX, RECEIVERS_MAX, WINDOW_MAX, WINDOW_MIN
from node.outputs.callbacks.records import PAGE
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

    def __init__(self, business: str, record: callbacks_pb2.Outbox) -> None:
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

    def queue_for(self, url: str, failures: int) -> Queue:
        name = _receiver_name(url)
        receiver = self._receiver(name if name in self.receivers or len(self.receivers) < RECEIVERS_MAX else _OTHERS)
        if failures not in receiver.queues:
            receiver.queues[failures] = Queue(receiver, failures)
        return receiver.queues[failures]

    def drop_empty_queues(self) -> None:
        """Remove empty queues. One that is needed again restarts at page 0, as new versions of the same records."""
        for receiver in self.receivers.values():
            receiver.queues = {key: one for key, one in receiver.queues.items() if one.first_page < one.end_page}
            if not receiver.queues:
                self._keep_window(receiver)
        self.receivers = {name: one for name, one in self.receivers.items() if one.queues}

    def _keep_window(self, receiver: Receiver) -> None:
        """Remember an idle receiver's concurrency limit, capped at twice its actual peak.

        A fast receiver empties its queue many times a second, and would otherwise restart from the minimum each time.
        """
        self._idle_windows[receiver.name] = max(min(receiver.window, 2 * receiver.in_flight_peak), WINDOW_MIN)
        if len(self._idle_windows) > RECEIVERS_MAX:
            del self._idle_windows[next(iter(self._idle_windows))]

    def record(self) -> callbacks_pb2.Outbox:
        record = callbacks_pb2.Outbox(
            deliveries=self.deliveries, pending=self.pending, queue_time_ns=self.queue_time_ns
        )
        for name, receiver in self.receivers.items():
            for failures, queue in receiver.queues.items():
                record.spans.add(receiver=name, failures=failures, first_page=queue.first_page, end_page=queue.end_page)
        return record
