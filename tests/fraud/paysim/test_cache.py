"""The memory of accounts is bounded, and keeps those that come back."""

from __future__ import annotations

import numpy as np

from fraud.paysim.history import (
    ACCOUNT_SETS_MAX,
    CACHE_WAYS,
    CONFIRMED_MAX,
    SETS_MIN,
    History,
    Labels,
    find_in_cache,
    sets_for,
)


def test_memories_have_a_bound_whatever_the_file_says() -> None:
    assert sets_for(10**12, ACCOUNT_SETS_MAX) == ACCOUNT_SETS_MAX
    assert sets_for(3, ACCOUNT_SETS_MAX) == SETS_MIN
    history = History(Labels.of(0, 100, 10**12), 1 << 4, 1 << 4)
    assert len(history._found) == CONFIRMED_MAX


def test_names_that_come_once_do_not_drive_out_those_that_come_back() -> None:
    keys, seen = np.zeros(CACHE_WAYS, np.uint64), np.zeros(CACHE_WAYS, np.int64)
    regular, tick = np.uint64(10**15), 0
    for one_off in range(1, 500):
        tick += 2
        assert find_in_cache(keys, seen, regular, tick) >= 0 or one_off == 1
        if one_off == 1:
            find_in_cache(keys, seen, regular, tick)
        for k in range(20):  # more than there are places, between two visits
            tick += 2
            find_in_cache(keys, seen, np.uint64(one_off * 1_000 + k), tick)
