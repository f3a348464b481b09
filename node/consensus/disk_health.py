"""Tracks the free space and sync time of this node's disk.

Followers report both to the leader, which transfers leadership if its own disk is nearly full or slow.
"""

from __future__ import annotations

from node.consensus.interfaces import SpaceLevel

SYNC_WEIGHT = 0.2  # the weight of the newest sync in the moving average
SYNC_US_MAX = 0xFFFF_FFFF


class DiskHealth:
    def __init__(self) -> None:
        self.room = SpaceLevel.OK
        self.sync_us = 0  # moving average

    def record_sync(self, seconds: float) -> None:
        self.sync_us = int(min(self.sync_us + (seconds * 1e6 - self.sync_us) * SYNC_WEIGHT, SYNC_US_MAX))
