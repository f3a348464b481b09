"""Implements linearizable reads without writing to the log (Raft's ReadIndex).

One quorum round confirms, for all waiting reads, that this node is still the leader. A read is served at the commit
index of its arrival, once a majority has answered a message that was sent after the arrival. It also waits until the
leader's own no-op entry is applied, because until then the leader does not know what its predecessors committed.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

from node.consensus.contract import ReadCallback


@dataclass(frozen=True, slots=True)
class _Waiting:
    read_round: int
    index: int
    callbacks: list[ReadCallback]


class ReadRounds:
    def __init__(self) -> None:
        self.round = 0  # never decreases within a process; replies from older terms are dropped anyway
        self._arrived: list[ReadCallback] = []
        self._in_flight: deque[_Waiting] = deque()
        self._proven: deque[_Waiting] = deque()

    def request(self, callbacks: list[ReadCallback]) -> None:
        self._arrived.extend(callbacks)

    def are_waiting(self) -> bool:
        return bool(self._arrived or self._in_flight or self._proven)

    def begin(self, index: int) -> bool:
        """Start a quorum round for the new reads, unless one is in flight.

        Return True if the peers must be contacted.
        """
        if not self._arrived or self._in_flight:
            return False
        self.round += 1
        self._in_flight.append(_Waiting(self.round, index, self._arrived))
        self._arrived = []
        return True

    def confirm(self, read_round: int) -> None:
        """Record that a majority, including this node, has answered this quorum round in the current term."""
        while self._in_flight and self._in_flight[0].read_round <= read_round:
            self._proven.append(self._in_flight.popleft())

    def release(self, applied_index: int) -> None:
        while self._proven and self._proven[0].index <= applied_index:
            waiting = self._proven.popleft()
            for callback in waiting.callbacks:
                callback(waiting.index)

    def fail(self) -> None:
        """Fail all waiting reads, because this node is not the leader."""
        if not self.are_waiting():
            return
        arrived, self._arrived = self._arrived, []
        waiting = [*self._proven, *self._in_flight]
        self._proven.clear()
        self._in_flight.clear()
        for callback in arrived + [callback for item in waiting for callback in item.callbacks]:
            callback(None)
