"""This module limits the rate of wrong passwords and codes, so that they cannot be guessed."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

from console.limits import WRONG_TRIES_MAX, WRONG_TRIES_S


class LoginThrottle:
    """Counts login attempts.

    An attempt is counted before it is checked, so concurrent attempts cannot exceed the limit. Only known users are
    counted, which bounds the memory used.
    """

    def __init__(self, monotonic: Callable[[], float] = time.monotonic) -> None:
        self._monotonic, self._turn = monotonic, threading.Lock()
        self._times_s: dict[tuple[str, str], list[float]] = {}

    def take(self, name: str, what: str) -> bool:
        """Count an attempt, or return False if there were too many recently."""
        now_s = self._monotonic()
        with self._turn:
            lately = [one for one in self._times_s.get((name, what), ()) if now_s < one + WRONG_TRIES_S]
            if len(lately) >= WRONG_TRIES_MAX:
                return False
            self._times_s[name, what] = [*lately, now_s]
            return True

    def was_right(self, name: str, what: str) -> None:
        with self._turn:
            self._times_s.pop((name, what), None)
