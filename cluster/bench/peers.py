"""Defines the interface through which another database (a peer) is benchmarked with the same transfers."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from typing import Protocol

import psutil

from cluster.bench.load import CallLoad
from cluster.bench.workloads import Workload


class PeerError(Exception):
    """The peer is not installed, cannot be set up, or has a wrong ledger. The message gives the reason."""


class PeerLoad(CallLoad):
    """A peer's load, whose calls use whichever of the named `ways` is in `way`."""

    ways: Collection[str]
    way: str

    async def take_quickest_way(self, seconds: float) -> str:
        """Keep the fastest way and return its name. Each runs twice, because the first runs warm the server up."""
        done = Counter[str]()
        for way in (*self.ways, *reversed([*self.ways])):
            self.way = way
            done[way] += (await self.run(seconds)).done
        self.way = done.most_common(1)[0][0]
        return self.way


class RunningPeer(Protocol):
    """A running peer with as many accounts as Kibubu. Its methods raise PeerError."""

    def description(self) -> str: ...

    def watched(self) -> list[tuple[str, psutil.Process]]:
        """Return the role and process of each of the peer's servers."""

    async def load(self, setting: Workload) -> PeerLoad: ...

    def check(self, done: int) -> str:
        """Verify the peer's ledger, which must hold at least `done` transfers, and return a summary line."""
