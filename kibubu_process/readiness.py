"""Whether an edge can do anything for its callers: it can while a leader answers it through a quorum."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable

PROBE_S_MAX = 1.0
GOOD_FOR_S = 1.0  # the answer is cached, so that probes put no load on the nodes
NO_LEADER = "no leader is reachable"


class Readiness:
    """`probe` asks the nodes and returns the reason."""

    def __init__(self, probe: Callable[[], Awaitable[str]]) -> None:
        self._probe = probe
        self._probing = asyncio.Lock()
        self._reason = ""
        self._until_s = 0.0

    async def reason(self) -> str:
        """Why it is not ready; "" = it is."""
        async with self._probing:
            if time.monotonic() >= self._until_s:
                try:
                    self._reason = await asyncio.wait_for(self._probe(), PROBE_S_MAX)
                except TimeoutError:
                    self._reason = NO_LEADER
                self._until_s = time.monotonic() + GOOD_FOR_S
            return self._reason
