"""The index of recent payments misses no duplicate, and seldom sends a new payment to the scan of the history."""

import numpy as np
import pytest

from node.service.payments import repeat_index
from node.service.payments.repeat_index import RecentKeys

NOW_S = 1_800_000_000


@pytest.mark.parametrize("tags", [2, 1 << 16])
@pytest.mark.parametrize("slot_bits", [1, 4, 8])
def test_no_key_is_missed_however_crowded_the_table_is(monkeypatch, slot_bits, tags):
    hashed = repeat_index._slot_and_tag
    monkeypatch.setattr(repeat_index, "_slot_and_tag", lambda *key: (hashed(*key)[0], hashed(*key)[1] % tags))
    monkeypatch.setattr(repeat_index, "SLOT_BITS", slot_bits)
    random, table, paid = np.random.default_rng(slot_bits), RecentKeys(), {}
    for entry in range(1, 100):
        second, keys = entry // 2, random.integers(1, 5, (random.integers(1, 6), 3))
        references = entry * 10 + np.arange(len(keys))
        table.add(keys, references, NOW_S + second)
        for key, reference in zip(keys.tolist(), references.tolist(), strict=True):
            paid[tuple(key)] = NOW_S + second, reference
        for key, (time_s, reference) in paid.items():
            assert table.newest(*key, time_s) >= reference
            assert not table.lacks(np.array([key]), time_s)[0]
        assert table.lacks(np.array([*paid]), NOW_S + second + 1).all()


def test_another_key_in_the_slot_is_no_hit_until_there_are_two(monkeypatch):
    monkeypatch.setattr(repeat_index, "SLOT_BITS", 0)
    table, new = RecentKeys(), (1, 2, 300)
    for second in (0, 1):
        table.add(np.array([(1, 2, 100)]), np.array([7]), NOW_S + second)
    assert (table.newest(*new, NOW_S), table.lacks(np.array([new]), NOW_S)[0]) == (0, True)
    table.add(np.array([(1, 2, 200)]), np.array([8]), NOW_S + 2)
    assert [table.newest(*new, NOW_S + second) for second in (1, 2)] == [8, 0]


@pytest.mark.parametrize(("payments_per_s", "false_share_max"), [(1_000, 0.03), (4_000, 0.14)])
def test_five_minutes_of_consecutive_accounts_give_few_false_hits(payments_per_s, false_share_max):
    table, customers = RecentKeys(), 20_000
    for second in range(300):
        lap, payer = np.divmod(second * payments_per_s + np.arange(payments_per_s), customers)
        keys = np.stack([payer, (payer + 7 + lap) % customers, 12_000 + 100 * lap], axis=1)
        lacks = table.lacks(keys, NOW_S)
        assert 1 - lacks.mean() < false_share_max  # in every second, not only on average
        table.add(keys, payer + 1, NOW_S + second)
