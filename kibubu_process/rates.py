"""How often a caller may ask: a bucket that fills at a steady rate, kept as the one moment when it would be full again
(GCRA)."""

from __future__ import annotations

from collections import OrderedDict


class RateLimit:
    """`burst` at once, refilled within `period_s`; the least recently seen of more than `keys_max` keys are forgotten,
    which only ever lets more through."""

    def __init__(self, burst: int, period_s: float, *, keys_max: int) -> None:
        self._step_s = period_s / burst
        self._period_s = period_s
        self._allowed_s = period_s + self._step_s / 2  # half a step more, for rounding errors
        self._keys_max = keys_max
        self._full_at_s: OrderedDict[str, float] = OrderedDict()

    def allows(self, key: str, now_s: float) -> bool:
        full_at_s = max(self._full_at_s.get(key, now_s), now_s) + self._step_s
        if full_at_s - now_s > self._allowed_s:
            return False
        self._keep(key, full_at_s)
        return True

    def wait_s(self, key: str, now_s: float) -> float:
        """Until one more is allowed; 0 = now. It counts nothing."""
        return max(0.0, self._full_at_s.get(key, now_s) - now_s + self._step_s / 2 - self._period_s)

    def charge(self, key: str, now_s: float) -> None:
        """Counts one that has happened already. Beyond the limit it is a debt, which makes the wait longer."""
        self._keep(key, max(self._full_at_s.get(key, now_s), now_s) + self._step_s)

    def _keep(self, key: str, full_at_s: float) -> None:
        self._full_at_s[key] = full_at_s
        self._full_at_s.move_to_end(key)
        if len(self._full_at_s) > self._keys_max:
            self._full_at_s.popitem(last=False)
