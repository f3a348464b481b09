"""A session store that lost its data has also forgotten which payments had an unknown outcome. For RESUME_S_MAX after
the loss, the menu therefore shows a phone what it sent shortly before."""

from __future__ import annotations

from collections.abc import Callable

from kibubu_process.rates import RateLimit
from ussd_edge.limits import LATELY_PER_SECOND_MAX, RESUME_S_MAX
from ussd_edge.store import SessionStore

_SINCE, _SINCE_S_MAX = "kibubu:ussd:since", 400 * 24 * 3_600


class Lately:
    def __init__(self, store: SessionStore, clock_ms: Callable[[], int]) -> None:
        self._store, self._clock_ms = store, clock_ms
        self._rate = RateLimit(LATELY_PER_SECOND_MAX, 1.0, keys_max=1)  # spares the ledger after a crash

    async def lost_ms(self) -> int:
        """Return when the store began to remember, or 0 if that is too long ago to matter or too many phones have asked
        this second. Raises StoreDownError."""
        now_ms = self._clock_ms()
        return await self._since_ms() if self._rate.allows("", now_ms / 1_000) else 0

    async def is_new(self) -> bool:
        """Whether the store began to remember only minutes ago. Raises StoreDownError."""
        return bool(await self._since_ms())

    async def _since_ms(self) -> int:
        now_ms = self._clock_ms()
        since = await self._store.get(_SINCE) or str(now_ms)
        if since == str(now_ms) or not self._store.is_remote:  # refreshed, or a full store would evict it first
            await self._store.put(_SINCE, since, _SINCE_S_MAX)
        return int(since) if now_ms - int(since) < RESUME_S_MAX * 1_000 else 0
