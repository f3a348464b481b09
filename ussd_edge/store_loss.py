"""This module detects that the session store has recently lost its data.

Such a store has also lost the payments with an unknown outcome. For RESUME_S_MAX after the loss, the menu therefore
shows each phone what it sent shortly before.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

from kibubu_shared.process.rates import RateLimit
from ussd_edge.limits import RESUME_S_MAX, STORE_LOSS_RECAPS_PER_S_MAX
from ussd_edge.store import SessionStore

_SINCE, _SINCE_S_MAX = "kibubu:ussd:since", 400 * 24 * 3_600
_FOLLOWER_LAG_MS = 2_000  # after this time, every follower that answers has the payments from before the loss


class StoreLossDetector:
    def __init__(self, store: SessionStore, clock_ms: Callable[[], int]) -> None:
        self._store, self._clock_ms = store, clock_ms
        self._rate = RateLimit(STORE_LOSS_RECAPS_PER_S_MAX, 1.0, keys_max=1)  # protects the ledger after a crash
        self._started_ms = 0 if store.is_remote else clock_ms()  # an embedded store is as old as its edge
        self._refreshed_s = 0.0

    async def lost_ms(self, paid_ns: Sequence[int] | None = None) -> int:
        """Return when the store started, or 0 if the leader need not be asked what this phone sent before that.

        `paid_ns` holds the times of the phone's last payments, if a follower returned them. Raises StoreDownError.
        """
        now_ms = self._clock_ms()
        since_ms = await self._since_ms(now_ms)
        if not since_ms:
            return 0
        if paid_ns is not None and now_ms - since_ms > _FOLLOWER_LAG_MS:
            from_ns, until_ns = (since_ms - RESUME_S_MAX * 1_000) * 1_000_000, since_ms * 1_000_000
            if not [one for one in paid_ns if from_ns < one < until_ns]:
                return 0
        return since_ms if self._rate.allows("", now_ms / 1_000) else 0

    async def is_new(self) -> bool:
        """Return whether the store started only minutes ago. Raises StoreDownError."""
        return bool(await self._since_ms(self._clock_ms()))

    async def _since_ms(self, now_ms: int) -> int:
        stored = await self._store.get(_SINCE)
        since_ms, self._started_ms = int(stored or self._started_ms or now_ms), 0
        # A full embedded store would evict the time first, so it is written again once a second.
        if not stored or (not self._store.is_remote and time.monotonic() > self._refreshed_s + 1):
            self._refreshed_s = time.monotonic()
            await self._store.put(_SINCE, str(since_ms), _SINCE_S_MAX)
        return since_ms if now_ms - since_ms < RESUME_S_MAX * 1_000 else 0
