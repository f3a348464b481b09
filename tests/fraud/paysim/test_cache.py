"""The memory of accounts is bounded, and keeps those that come back."""

from __future__ import annotations

import numpy as np

from fraud.paysim import cache
from fraud.paysim.cache import find, sets_for
from fraud.paysim.history import CONFIRMED_MAX, History, Labels


def test_memories_have_a_bound_whatever_the_file_says() -> None:
    assert sets_for(10**12, cache.ACCOUNT_SETS_MAX) == cache.ACCOUNT_SETS_MAX
    assert sets_for(3, cache.ACCOUNT_SETS_MAX) == cache.SETS_MIN
    history = History(Labels.of(0, 100, 10**12), 1 << 4, 1 << 4)
    assert len(history._found) == CONFIRMED_MAX


def test_names_that_come_once_do_not_drive_out_those_that_come_back() -> None:
    keys, seen = np.zeros(cache.WAYS, np.uint64), np.zeros(cache.WAYS, np.int64)
    regular, tick = np.uint64(10**15), 0
    for one_off in range(1, 500):
        tick += 2
        assert find(keys, seen, regular, tick) >= 0 or one_off == 1
        if one_off == 1:
            find(keys, seen, regular, tick)
        for k in range(20):  # more than there are places, between two visits
            tick += 2
            find(keys, seen, np.uint64(one_off * 1_000 + k), tick)
