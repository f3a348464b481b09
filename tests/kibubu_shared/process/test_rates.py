"""How often a key is let through."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kibubu_shared.process.rates import RateLimit
from ussd_edge.limits import GATEWAY_STEPS_PER_SECOND_MAX, HANDSET_STEPS_PER_MINUTE_MAX


@given(st.integers(1, 50), st.lists(st.integers(0, 400), max_size=200))
def test_within_any_period_a_key_gets_at_most_two_bursts(burst: int, gaps_ms: list[int]) -> None:
    """The bucket is full at the start and fills again within a period."""
    rate, now_ms, allowed = RateLimit(burst, 1.0, keys_max=10), 1_000_000, []
    for gap_ms in gaps_ms:
        now_ms += gap_ms
        if rate.allows("a", now_ms / 1_000):
            allowed.append(now_ms)
    assert all(sum(start <= at < start + 1_000 for at in allowed) <= 2 * burst for start in allowed)
    assert len(allowed) >= min(burst, len(gaps_ms))


def test_the_longest_unseen_key_is_forgotten() -> None:
    rate = RateLimit(1, 60.0, keys_max=2)
    assert [rate.allows(key, 1.0) for key in ("a", "b", "a", "c")] == [True, True, False, True]
    assert rate.allows("a", 1.0)  # forgotten for c; it is let through, never held back
    assert not rate.allows("a", 1.0)


@pytest.mark.parametrize(("most", "period_s"), [(GATEWAY_STEPS_PER_SECOND_MAX, 1), (HANDSET_STEPS_PER_MINUTE_MAX, 60)])
def test_the_default_rates_are_exact(most: int, period_s: int) -> None:
    rate = RateLimit(most, period_s, keys_max=1)
    assert [rate.allows("a", 1e6) for _ in range(most + 1)] == [True] * most + [False]
