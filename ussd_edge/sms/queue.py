"""This module orders the unsent messages: the oldest that is due goes first.

A phone gets one at a time, so that the last one read has the current balance. It reads no clock.
"""

from __future__ import annotations

import heapq
import itertools
from collections import deque
from dataclasses import dataclass

from ussd_edge.sms.interface import Sms
from ussd_edge.sms.limits import IN_ORDER_ATTEMPTS

_Place = tuple[float, int, str]  # due time, sequence number, SMS ID


@dataclass(slots=True)
class QueuedSms:
    sms: Sms
    attempts: int = 0


class Queue:
    def __init__(self) -> None:
        self._waiting: dict[str, QueuedSms] = {}  # by SMS ID, in order of arrival
        self._line: deque[_Place] = deque()  # messages that arrived in order of due time, as nearly all do
        self._due: list[_Place] = []  # a heap of the rest
        self._numbers = itertools.count()
        self._served: dict[str, str] = {}  # maps a phone to the ID of its current message
        self._behind: dict[str, deque[_Place]] = {}  # by phone, the due messages that wait for the current one

    def __len__(self) -> int:
        """Return the number of queued messages, including those in flight."""
        return len(self._waiting)

    @property
    def oldest_ns(self) -> int:
        """The commit time of the oldest queued message, or 0 if the queue is empty."""
        return next((one.sms.made_ns for one in self._waiting.values()), 0)

    @property
    def next_due_s(self) -> float:
        return min((places[0][0] for places in (self._line, self._due) if places), default=float("inf"))

    def add(self, one: QueuedSms, due_s: float) -> None:
        if one.sms.id not in self._waiting:
            self._waiting[one.sms.id] = one
            if self._line and due_s < self._line[-1][0]:
                self._put(one, due_s)
            else:
                self._line.append((due_s, next(self._numbers), one.sms.id))

    def take(self, now_s: float) -> QueuedSms | None:
        """Return a message to send now, or None. The caller must then call `done`, `again` or `put_back`."""
        while (place := self._pop(now_s)) is not None:
            one = self._waiting[place[2]]
            if self._served.setdefault(one.sms.msisdn, one.sms.id) == one.sms.id:
                return one
            self._behind.setdefault(one.sms.msisdn, deque()).append(place)
        return None

    def done(self, one: QueuedSms) -> None:
        """Remove a message that needs no further attempt."""
        del self._waiting[one.sms.id]
        self._serve_next(one.sms.msisdn)

    def again(self, one: QueuedSms, due_s: float) -> None:
        """Schedule a retry. Later messages to the phone wait only for the first IN_ORDER_ATTEMPTS attempts."""
        one.attempts += 1
        self._put(one, due_s)
        if one.attempts >= IN_ORDER_ATTEMPTS:
            self._serve_next(one.sms.msisdn)

    def put_back(self, one: QueuedSms, now_s: float) -> None:
        """Queue a message again after an outage.

        This counts as no attempt, and no later message to the phone overtakes it.
        """
        self._put(one, now_s)

    def _pop(self, now_s: float) -> _Place | None:
        line, due = self._line, self._due
        if line and not (due and due[0] < line[0]):
            return line.popleft() if line[0][0] <= now_s else None
        return heapq.heappop(due) if due and due[0][0] <= now_s else None

    def _put(self, one: QueuedSms, due_s: float) -> None:
        heapq.heappush(self._due, (due_s, next(self._numbers), one.sms.id))

    def _serve_next(self, msisdn: str) -> None:
        del self._served[msisdn]
        behind = self._behind.get(msisdn)
        if behind:
            heapq.heappush(self._due, behind.popleft())
        else:
            self._behind.pop(msisdn, None)
