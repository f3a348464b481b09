"""Estimates the wall-clock time on which most nodes agree.

Entries carry the leader's time, and ledger time never goes back. One entry from a leader whose clock is a year ahead
would therefore expire every reservation, and stop daily limits from resetting for a year. Nodes exchange their wall
clocks, and a node whose clock is far from the median uses the median. A reading is late by its transit time, which is
harmless: ledger time only stands still for a moment.
"""

from __future__ import annotations

from collections.abc import Iterable

from node.consensus.contract import Clock
from node.consensus.messages import Send, WallClock

APART_NS_MAX = 10_000_000_000
BROADCAST_EVERY_S = 1.0


class Clocks:
    """The clock readings of this node's peers.

    Only `time_ns` and `ahead_ns` may be called outside the engine thread.
    """

    def __init__(self, clock: Clock, peers: Iterable[str], send: Send) -> None:
        self._clock, self._peers, self._send = clock, tuple(peers), send
        # Each peer's wall clock minus this node's monotonic clock. Other threads read the dictionary, so it is replaced
        # instead of mutated.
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
        """Record a peer's wall clock as an offset, so that the reading stays usable after the peer disconnects."""
        self._offsets_ns = {**self._offsets_ns, peer: time_ns - self._monotonic_ns()}

    def time_ns(self) -> int:
        own_ns = self._clock.time_ns()
        agreed_ns = self._agreed_ns(own_ns)
        return own_ns if abs(own_ns - agreed_ns) <= APART_NS_MAX else agreed_ns

    def ahead_ns(self) -> int:
        """Return how far this node's clock is ahead of the median of all nodes."""
        own_ns = self._clock.time_ns()
        return own_ns - self._agreed_ns(own_ns)

    def _agreed_ns(self, own_ns: int) -> int:
        """Return the median of the nodes' clocks.

        Of two middle values, take the earlier: ledger time cannot go back.
        """
        now_ns = self._monotonic_ns()
        times = sorted([own_ns, *[now_ns + offset_ns for offset_ns in self._offsets_ns.values()]])
        return times[(len(times) - 1) // 2]

    def _monotonic_ns(self) -> int:
        return int(self._clock.monotonic() * 1e9)
