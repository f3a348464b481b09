"""The history of relations, as the features tell it."""

from __future__ import annotations

import numpy as np
import pytest

from node.ledger import features as f
from node.ledger import relations
from node.ledger.columns import COLUMN_COUNT
from node.ledger.commands import ACCOUNTS_MAX
from tests.ledger.test_features import HOUR, NOW, PRINCIPAL, Columns, seen

DAY = 24 * HOUR


def town() -> Columns:
    columns = np.zeros((40, COLUMN_COUNT), np.int64)
    columns[:, [f.CREATED, f.FLAGS, f.C_POSTED]] = NOW - 400 * DAY, f.NO_OVERDRAW, 1_000_000
    return columns


def test_they_need_no_room_of_their_own() -> None:
    assert COLUMN_COUNT == 48
    assert ACCOUNTS_MAX <= relations.ACCOUNT_MASK


def test_a_relation_has_an_age_a_count_and_a_largest_amount() -> None:
    columns = town()
    for day, amount in enumerate((20_000, 80_000, 40_000)):
        f.update(columns, 1, 2, amount, PRINCIPAL, NOW + day * DAY)
    row = seen(columns, 1, 2, 160_000, NOW + 10 * DAY)
    assert (row["relation_age_h"], row["relation_count"], row["old_relations"]) == (240, 3, 1)
    assert (row["amount_to_relation_largest"], row["amount_to_usual"]) == pytest.approx((2, 4), rel=0.1)
    back = seen(columns, 2, 1, 1, NOW + 10 * DAY)
    assert (back["relation_age_h"], back["back_relation_age_h"]) == (-1, 240)


@pytest.mark.parametrize("days", [1, 60])
def test_ten_shillings_make_no_acquaintance_however_long_ago(days: int) -> None:
    columns, later = town(), NOW + days * DAY
    f.update(columns, 1, 2, 1_000, PRINCIPAL, NOW)
    assert seen(columns, 1, 2, 900_000, later)["to_new_share_7d"] == pytest.approx(0.9, abs=0.01)
    f.update(columns, 1, 2, 200_000, PRINCIPAL, later)
    row = seen(columns, 1, 2, 200_000, later)
    assert (row["relation_age_h"], row["to_new_share_7d"]) == pytest.approx((0, 1 / 3), abs=0.01)
    assert seen(columns, 2, 3, 1, later + DAY)["from_new_share_1d"] == pytest.approx(0.1, abs=0.01)


def test_held_money_makes_no_acquaintance() -> None:
    columns = town()
    f.note_transfer(columns[1], columns[2], 1, 2, 900_000, PRINCIPAL, NOW, True, True)
    assert seen(columns, 1, 2, 900_000, NOW + 30 * DAY)["relation_age_h"] == -1


def test_many_strangers_do_not_push_out_who_is_paid_again_and_again() -> None:
    columns = town()
    for day, payee in enumerate((2, 2, *range(3, 40))):
        f.update(columns, 1, payee, 5_000, PRINCIPAL, NOW + day * DAY)
    known = [payee for payee in range(2, 40) if seen(columns, 1, payee, 1, NOW + 40 * DAY)["relation_count"]]
    assert known == [2, *range(41 - relations.SLOTS, 40)]


def test_who_was_paid_before_the_upgrade_is_an_old_relation() -> None:
    columns = town()
    f.note_transfer(columns[1], columns[2], 1, 2, 50_000, PRINCIPAL, NOW, False, False)
    before = seen(columns, 1, 2, 50_000, NOW)
    assert (before["relation_age_h"], before["to_new_share_7d"]) == (400 * 24, 0)
    assert before["amount_to_usual"] == pytest.approx(1, rel=0.01)
    for row in columns:
        relations.pack(row)
    assert seen(columns, 1, 2, 50_000, NOW) == before


def test_a_model_of_the_first_release_sees_what_it_saw() -> None:
    old, new, chance = town(), town(), np.random.default_rng(1)
    for step in range(400):
        payer, payee = (1 + chance.permutation(12)[:2]).tolist()
        amount, now_ns = int(chance.integers(1, 10**6)), NOW + step * HOUR
        first, second = (list(seen(one, payer, payee, amount, now_ns).values()) for one in (old, new))
        assert first[: f.FIRST_FEATURE_COUNT] == second[: f.FIRST_FEATURE_COUNT]
        f.note_transfer(old[payer], old[payee], payer, payee, amount, PRINCIPAL, now_ns, False, False)
        f.note_transfer(new[payer], new[payee], payer, payee, amount, PRINCIPAL, now_ns, step >= 100, False)
