"""This module adapts the sending rate to the gateway.

It sends at the configured limit until the gateway throttles, then pauses, resumes more slowly, and speeds up with each
accepted message. It reads no clock.
"""

from __future__ import annotations

import math
from collections import deque

from ussd_edge.sms.limits import ACCOUNT_PAUSE_S_MAX, ACCOUNT_PAUSE_S_MIN, RETRY_S_MAX, TEXTS_PER_SECOND_MIN

_SLOWER = 0.7
_FASTER_BY_TEXT = 0.05  # in messages per second, which adds about 5 % each second
_CATCH_UP_S = 0.05  # a timer that wakes late must not cost speed


class SendRate:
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
        self.next_s = max(self.next_s, now_s + min(retry_after_s, RETRY_S_MAX))

    def pause(self, began_s: float, now_s: float) -> bool:
        """Pause sending and return True, unless the failed attempt began before the last pause.

        All messages that were in flight together therefore cause one pause.
        """
        if began_s <= self._paused_at_s:
            return False
        self._paused_at_s, self.next_s = now_s, max(self.next_s, now_s + self._pause_s)
        self._pause_s = min(2 * self._pause_s, ACCOUNT_PAUSE_S_MAX)
        return True
