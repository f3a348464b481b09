"""Schedules checkpoints under load.

A checkpoint uses a node's interpreter and disk, which delays payments. Under load, each node therefore writes small
checkpoints often, and the nodes take turns, so that the other nodes still form a responsive majority.
"""

from __future__ import annotations

from collections.abc import Iterable

BUSY_TIMES = 5  # the number of checkpoints in one interval under load
BUSY_BYTES = 1 << 20  # the least unwritten data that counts as load: about 1,400 payments


def turn_of(node_id: str, peer_ids: Iterable[str]) -> float:
    """Return this node's offset in the checkpoint schedule, as a fraction of the time between two checkpoints."""
    every = sorted({node_id, *peer_ids})
    return every.index(node_id) / len(every)


class CheckpointSlots:
    def __init__(self, interval_s: float, turn: float) -> None:
        self._apart_ns, self._turn = interval_s * 1e9 / BUSY_TIMES, turn
        self._last = 0.0

    def has_come(self, now_ns: int, bytes_held: int) -> bool:
        """Return True once in each of this node's time slots, if there is enough to write.

        `now_ns` is the wall-clock time, which all nodes share.
        """
        last, self._last = self._last, (now_ns / max(self._apart_ns, 1.0) - self._turn) // 1
        return self._last != last and bytes_held >= BUSY_BYTES
