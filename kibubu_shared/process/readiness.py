"""Reports whether an edge is ready, which it is while a leader with a quorum responds to it."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable

PROBE_S_MAX = 1.0
GOOD_FOR_S = 1.0  # the answer is cached, so that probes put no load on the nodes
NO_LEADER = "no leader is reachable"


class Readiness:
    """A cached readiness check. `probe` calls the nodes and returns why the edge is not ready, or "" if it is."""

    def __init__(self, probe: Callable[[], Awaitable[str]]) -> None:
        self._probe = probe
        self._probing = asyncio.Lock()
        self._reason = ""
        self._until_s = 0.0

    async def reason(self) -> str:
        """Return why the edge is not ready, or "" if it is ready."""
        async with self._probing:
            if time.monotonic() >= self._until_s:
                try:
                    self._reason = await asyncio.wait_for(self._probe(), PROBE_S_MAX)
                except TimeoutError:
                    self._reason = NO_LEADER
                self._until_s = time.monotonic() + GOOD_FOR_S
            return self._reason
