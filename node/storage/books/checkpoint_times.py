"""When a checkpoint is due by the clock.

A checkpoint takes a node's interpreter and disk, and payments wait for that. So under load a node writes little and
often, and each node at a moment of its own: the other two are a majority meanwhile.
"""

from __future__ import annotations

from collections.abc import Iterable

BUSY_TIMES = 5  # checkpoints in an interval, under load
BUSY_BYTES = 1 << 20  # of entries and outcomes since the last one: some 1,400 payments


def turn_of(node_id: str, peer_ids: Iterable[str]) -> float:
    """This node's moment, as a share of the time between two."""
    every = sorted({node_id, *peer_ids})
    return every.index(node_id) / len(every)


class BusyMoments:
    def __init__(self, interval_s: float, turn: float) -> None:
        self._apart_ns, self._turn = interval_s * 1e9 / BUSY_TIMES, turn
        self._last = 0.0

    def has_come(self, now_ns: int, bytes_held: int) -> bool:
        """Once at each moment, if there is enough to write. `now_ns` is the time of day, which all nodes share."""
        last, self._last = self._last, (now_ns / max(self._apart_ns, 1.0) - self._turn) // 1
        return self._last != last and bytes_held >= BUSY_BYTES
