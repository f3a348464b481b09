"""The time that the nodes go by. A machine's own clock may be a day ahead for some seconds, when it starts or its
battery is empty, and everything that waits would be too old."""

from __future__ import annotations

from collections.abc import Callable


class NodesTime:
    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._monotonic = monotonic
        self._newest_ns, self._received_s = 0, 0.0

    def advance_to(self, timestamp_ns: int) -> None:
        """Takes the timestamp of the newest entry. The nodes' time is at least that."""
        if timestamp_ns > self.now_ns:
            self._newest_ns, self._received_s = timestamp_ns, self._monotonic()

    @property
    def now_ns(self) -> int:
        """0 = no node was heard yet."""
        if not self._newest_ns:
            return 0
        return self._newest_ns + int((self._monotonic() - self._received_s) * 1e9)
