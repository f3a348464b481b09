"""Limits request rates with a token bucket, stored as the time at which the bucket is full again (GCRA)."""

from __future__ import annotations

from collections import OrderedDict


class RateLimit:
    """A rate limit for each key that allows `burst` requests at once and refills within `period_s`.

    Beyond `keys_max` keys, the least recently seen key is forgotten, which can only let more requests through.
    """

    def __init__(self, burst: int, period_s: float, *, keys_max: int) -> None:
        self._step_s = period_s / burst
        self._period_s = period_s
        self._allowed_s = period_s + self._step_s / 2  # the extra half step absorbs rounding errors
        self._keys_max = keys_max
        self._full_at_s: OrderedDict[str, float] = OrderedDict()

    def allows(self, key: str, now_s: float) -> bool:
        known = self._full_at_s
        if (full_at_s := known.get(key)) is None:
            self.charge(key, now_s)
            return True
        full_at_s = (full_at_s if full_at_s > now_s else now_s) + self._step_s  # faster than `max`
        if full_at_s - now_s > self._allowed_s:
            return False
        known[key] = full_at_s
        known.move_to_end(key)
        return True

    def wait_s(self, key: str, now_s: float) -> float:
        """Return the seconds until the next request is allowed, or 0 if it is allowed now. This counts no request."""
        return max(0.0, self._full_at_s.get(key, now_s) - now_s + self._step_s / 2 - self._period_s)

    def charge(self, key: str, now_s: float) -> None:
        """Count a request that has already happened. A request beyond the limit lengthens the wait."""
        self._full_at_s[key] = max(self._full_at_s.get(key, now_s), now_s) + self._step_s
        self._full_at_s.move_to_end(key)
        if len(self._full_at_s) > self._keys_max:
            self._full_at_s.popitem(last=False)
