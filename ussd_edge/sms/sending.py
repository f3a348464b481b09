"""This module queues unsent messages, classifies failed attempts, and adapts the sending rate to the gateway.

The oldest message that is due goes first.

A phone gets one message at a time, so that the last one read has the current balance. The queue reads no clock.
"""

from __future__ import annotations

import enum
import heapq
import itertools
import logging
import math
from collections import deque
from dataclasses import dataclass

from ussd_edge.sms import interface, limits
from ussd_edge.sms.interface import Sms
from ussd_edge.sms.limits import ACCOUNT_PAUSE_S_MIN, TEXTS_PER_SECOND_MIN

_Place = tuple[float, int, str]  # due time, sequence number, SMS ID


_SLOWER = 0.7
_FASTER_BY_TEXT = 0.05  # in messages per second, which adds about 5 % each second
_CATCH_UP_S = 0.05  # a timer that wakes late must not cost speed
_log = logging.getLogger("kibubu.sms")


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
        if one.attempts >= limits.IN_ORDER_ATTEMPTS:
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


class SendRate:
    """Adapts the sending rate to the gateway.

    It sends at the configured limit until the gateway throttles, then pauses, resumes more slowly, and speeds up with
    each accepted message. It reads no clock.
    """

    def __init__(self, per_second_max: float = math.inf) -> None:
        """`per_second_max` holds for any one second, including one that catches up after a late timer."""
        self._per_second_max = per_second_max / (1 + _CATCH_UP_S)
        self.next_s = -math.inf  # the earliest start of the next message
        self._per_second = math.inf
        self._pause_s = ACCOUNT_PAUSE_S_MIN
        self._paused_at_s = -math.inf
        self._last_second: deque[float] = deque()  # the start times of recent messages

    def begin(self, now_s: float) -> None:
        self.next_s = max(self.next_s, now_s - _CATCH_UP_S) + 1 / min(self._per_second, self._per_second_max)
        self._last_second.append(now_s)
        while self._last_second[0] <= now_s - 1:
            self._last_second.popleft()

    def taken(self) -> None:
        self._per_second += _FASTER_BY_TEXT
        self._pause_s = ACCOUNT_PAUSE_S_MIN

    def too_fast(self, began_s: float, now_s: float, retry_after_s: float = 0.0) -> None:
        if self.pause(began_s, now_s):
            self._per_second = max(_SLOWER * min(self._per_second, len(self._last_second)), TEXTS_PER_SECOND_MIN)
        self.next_s = max(self.next_s, now_s + min(retry_after_s, limits.RETRY_S_MAX))

    def pause(self, began_s: float, now_s: float) -> bool:
        """Pause sending and return True, unless the failed attempt began before the last pause.

        All messages that were in flight together therefore cause one pause.
        """
        if began_s <= self._paused_at_s:
            return False
        self._paused_at_s, self.next_s = now_s, max(self.next_s, now_s + self._pause_s)
        self._pause_s = min(2 * self._pause_s, limits.ACCOUNT_PAUSE_S_MAX)
        return True


class Outcome(enum.Enum):
    SENT = "sent"
    FAILED = "failed"
    OUTAGE = "outage"
    THROTTLED = "throttled"
    REFUSED = "refused"
    TOO_OLD = "too_old"
    GONE = "gone"  # a restore removed its payment

    @property
    def label(self) -> str:
        """The label in the metrics, which count an outage as a failure."""
        return "failed" if self is Outcome.OUTAGE else self.value


def failure_of(one: QueuedSms, error: Exception, pace: SendRate, began_s: float, now_s: float) -> Outcome:
    """Return the outcome of an attempt that raised an error. Log the error, and pause sending if it calls for that."""
    match error:
        case interface.SmsRefusedError():
            _log.warning("SMS %s was rejected permanently: %s", one.sms.id, error)
            return Outcome.REFUSED
        case interface.SmsTooFastError():
            pace.too_fast(began_s, now_s, error.retry_after_s)
            return Outcome.THROTTLED
        case interface.SmsOutageError():
            if pace.pause(began_s, now_s):
                _log.warning("the SMS gateway is unavailable, so sending is paused: %s", error)
            return Outcome.OUTAGE
        case interface.SmsFailedError():
            _log.warning("SMS %s was not sent, attempt %d: %s", one.sms.id, one.attempts + 1, error)
        case _:
            # Log only the error's type, because its message may quote the SMS.
            _log.error("SMS %s was not sent, attempt %d: %s", one.sms.id, one.attempts + 1, type(error).__name__)
    return Outcome.FAILED
