"""The wall-clock time that most nodes agree on.

Entries carry the leader's time, and the ledger's never goes back. So one entry of a leader whose clock is a year ahead
would end every reservation, and keep all daily limits in one day for a year. Nodes therefore exchange their wall
clocks, and one whose own is far from the median uses the median. A reading is late by its time in transit, which is the
harmless direction: the ledger's time only stands still for a moment.
"""

from __future__ import annotations

from collections.abc import Iterable

from node.consensus.contract import Clock
from node.consensus.messages import Send, WallClock

APART_NS_MAX = 10_000_000_000
BROADCAST_EVERY_S = 1.0


class Clocks:
    """Belongs to the engine's thread; `time_ns` and `ahead_ns` may be called from any."""

    def __init__(self, clock: Clock, peers: Iterable[str], send: Send) -> None:
        self._clock, self._peers, self._send = clock, tuple(peers), send
        # Each peer's wall clock minus our monotonic one. Replaced, never changed: other threads read it.
        self._offsets_ns: dict[str, int] = {}
        self._broadcast_at = 0.0

    def send_to(self, peer: str, term: int) -> None:
        self._send(peer, WallClock(term, self._clock.time_ns()))

    def broadcast_if_due(self, term: int) -> None:
        now = self._clock.monotonic()
        if now >= self._broadcast_at:
            self._broadcast_at = now + BROADCAST_EVERY_S
            for peer in self._peers:
                self.send_to(peer, term)

    def on_wall_clock(self, peer: str, time_ns: int) -> None:
        """Stored as an offset, so the reading stays usable when the peer goes away."""
        self._offsets_ns = {**self._offsets_ns, peer: time_ns - self._monotonic_ns()}

    def time_ns(self) -> int:
        own_ns = self._clock.time_ns()
        agreed_ns = self._agreed_ns(own_ns)
        return own_ns if abs(own_ns - agreed_ns) <= APART_NS_MAX else agreed_ns

    def ahead_ns(self) -> int:
        """How far this node's own clock is ahead of what most nodes have."""
        own_ns = self._clock.time_ns()
        return own_ns - self._agreed_ns(own_ns)

    def _agreed_ns(self, own_ns: int) -> int:
        """The median; of two the earlier, because the ledger's time cannot be set back."""
        now_ns = self._monotonic_ns()
        times = sorted([own_ns, *[now_ns + offset_ns for offset_ns in self._offsets_ns.values()]])
        return times[(len(times) - 1) // 2]

    def _monotonic_ns(self) -> int:
        return int(self._clock.monotonic() * 1e9)
