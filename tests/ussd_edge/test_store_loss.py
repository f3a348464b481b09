"""After a store lost its data, only so many phones a second are shown their last payment."""

from __future__ import annotations

import pytest

from tests.ussd_edge.phone import ENGLISH
from ussd_edge.limits import STORE_LOSS_RECAPS_PER_S_MAX
from ussd_edge.menu import resuming
from ussd_edge.menu.answers import Answer, ListItem
from ussd_edge.store import EmbeddedStore, StoreLossDetector


async def test_one_phone_more_gets_the_plain_menu() -> None:
    lately = StoreLossDetector(EmbeddedStore(), lambda: 5_000)
    assert [await lately.lost_ms() for _ in range(STORE_LOSS_RECAPS_PER_S_MAX + 1)] == [
        5_000
    ] * STORE_LOSS_RECAPS_PER_S_MAX + [0]


def test_a_payment_received_is_not_reported_as_sent() -> None:
    asking = resuming.recap_after_store_loss(2_000_000, ENGLISH)
    next(asking)
    received = ListItem(123, "Otieno", 50_000, time_ns=1_999_000 * 10**6, is_received=True)
    with pytest.raises(StopIteration) as stop:
        asking.send(Answer("ok", waiting=(received,)))
    assert stop.value.value == ""


async def test_the_leader_is_asked_only_about_phones_that_paid_shortly_before_the_loss() -> None:
    now_ms = [9_000_000]
    lately, before_ns = StoreLossDetector(EmbeddedStore(), lambda: now_ms[0]), 8_999_000 * 10**6
    assert await lately.lost_ms([]) == 9_000_000  # a follower may still lack the payment
    now_ms[0] += 5_000
    assert await lately.lost_ms([before_ns + 3 * 10**9, before_ns]) == 9_000_000
    assert await lately.lost_ms([before_ns + 3 * 10**9, before_ns - 600 * 10**9]) == 0
