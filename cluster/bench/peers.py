"""What another database has to offer, so that the same transfers can be measured on it."""

from __future__ import annotations

from typing import Protocol

import psutil

from cluster.bench.load import Load
from cluster.bench.workloads import Workload


class PeerError(Exception):
    """The peer is not there, cannot be set up, or its ledger is wrong; the message says which and why."""


class PeerLoad(Load, Protocol):
    async def take_quickest_way(self, seconds: float) -> str:
        """Tries each of two ways to call twice for so long, keeps the quicker one, and names it."""


class RunningPeer(Protocol):
    """With as many accounts as Kibubu has. Its methods raise PeerError."""

    def description(self) -> str: ...

    def watched(self) -> list[tuple[str, psutil.Process]]:
        """(role, process) of all its servers."""

    async def load(self, setting: Workload) -> PeerLoad: ...

    def check(self, done: int) -> str:
        """A line that says that its books are right, after at least so many transfers."""
