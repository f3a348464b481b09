"""This module estimates the cluster's time.

The local clock may briefly be a day ahead after a boot or with an empty clock battery, which would make every queued
message look too old.
"""

from __future__ import annotations

from collections.abc import Callable


class ClusterClock:
    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._monotonic = monotonic
        self._newest_ns, self._received_s = 0, 0.0

    def advance_to(self, timestamp_ns: int) -> None:
        """Record the newest log entry's timestamp, which is a lower bound of the cluster's time."""
        if timestamp_ns > self.now_ns:
            self._newest_ns, self._received_s = timestamp_ns, self._monotonic()

    @property
    def now_ns(self) -> int:
        """The cluster's time, or 0 before any node has responded."""
        if not self._newest_ns:
            return 0
        return self._newest_ns + int((self._monotonic() - self._received_s) * 1e9)
