"""Defines the interface through which another database (a peer) is benchmarked with the same transfers."""

from __future__ import annotations

from typing import Protocol

import psutil

from cluster.bench.load import Load
from cluster.bench.workloads import Workload


class PeerError(Exception):
    """The peer is not installed, cannot be set up, or has a wrong ledger. The message gives the reason."""


class PeerLoad(Load, Protocol):
    async def take_quickest_way(self, seconds: float) -> str:
        """Try each of two calling methods twice for `seconds`, keep the faster one, and return its name."""


class RunningPeer(Protocol):
    """A running peer with as many accounts as Kibubu. Its methods raise PeerError."""

    def description(self) -> str: ...

    def watched(self) -> list[tuple[str, psutil.Process]]:
        """Return the role and process of each of the peer's servers."""

    async def load(self, setting: Workload) -> PeerLoad: ...

    def check(self, done: int) -> str:
        """Verify the peer's ledger, which must hold at least `done` transfers, and return a summary line."""
