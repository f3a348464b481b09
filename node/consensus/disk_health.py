"""How full and how fast this node's disk is. Followers report it to the leader, which hands over if its own is bad."""

from __future__ import annotations

from node.consensus.seams import Room

SYNC_WEIGHT = 0.2  # of the newest sync in the moving average
SYNC_US_MAX = 0xFFFF_FFFF


class DiskHealth:
    def __init__(self) -> None:
        self.room = Room.OK
        self.sync_us = 0  # moving average

    def record_sync(self, seconds: float) -> None:
        self.sync_us = int(min(self.sync_us + (seconds * 1e6 - self.sync_us) * SYNC_WEIGHT, SYNC_US_MAX))
