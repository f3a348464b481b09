"""Counts wrong passwords and codes, so that guessing takes for ever."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

from console.limits import WRONG_TRIES_MAX, WRONG_TRIES_S


class LoginThrottle:
    """A try is counted before it is compared: a hundred at once get as many as one after the other. Keys are of known
    people only, so there is a bound to them."""

    def __init__(self, monotonic: Callable[[], float] = time.monotonic) -> None:
        self._monotonic, self._turn = monotonic, threading.Lock()
        self._times_s: dict[tuple[str, str], list[float]] = {}

    def take(self, name: str, what: str) -> bool:
        """False = there were too many lately."""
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
