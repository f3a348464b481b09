"""How fast the account may send: up to its limit until the gateway complains, then not at all for a while, then slower
than before and faster with every text that is taken. Pure: time comes in as an argument."""

from __future__ import annotations

import math
from collections import deque

from ussd_edge.sms.limits import ACCOUNT_PAUSE_S_MAX, ACCOUNT_PAUSE_S_MIN, RETRY_S_MAX, TEXTS_PER_SECOND_MIN

_SLOWER = 0.7
_FASTER_BY_TEXT = 0.05  # texts a second: about 5 % more each second
_CATCH_UP_S = 0.05  # a timer that wakes late must not cost speed


class Pace:
    def __init__(self, per_second_max: float = math.inf) -> None:
        """`per_second_max` holds for any one second, also for one in which a late timer is caught up with."""
        self._per_second_max = per_second_max / (1 + _CATCH_UP_S)
        self.next_s = -math.inf  # no text begins before
        self._per_second = math.inf
        self._pause_s = ACCOUNT_PAUSE_S_MIN
        self._paused_at_s = -math.inf
        self._last_second: deque[float] = deque()  # when texts began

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
        """False = nothing new: all texts that were on their way at one time make one complaint."""
        if began_s <= self._paused_at_s:
            return False
        self._paused_at_s, self.next_s = now_s, max(self.next_s, now_s + self._pause_s)
        self._pause_s = min(2 * self._pause_s, ACCOUNT_PAUSE_S_MAX)
        return True
