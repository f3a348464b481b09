"""The account's pace, against a gateway and a clock that are only numbers."""

from __future__ import annotations

from collections import Counter

import pytest

from ussd_edge.sms.limits import ACCOUNT_PAUSE_S_MAX, RETRY_S_MAX
from ussd_edge.sms.sending import SendRate


@pytest.mark.parametrize("allowed_per_second", [10, 50, 400])
def test_it_finds_what_the_gateway_allows(allowed_per_second: int) -> None:
    pace, taken, now_s, complaints = SendRate(), Counter[int](), 0.0, 0
    while (now_s := max(now_s + 0.001, pace.next_s)) < 100:
        pace.begin(now_s)
        if taken[int(now_s)] < allowed_per_second:
            taken[int(now_s)] += 1
            pace.taken()
        else:
            complaints += 1
            pace.too_fast(now_s, now_s)
    assert taken.total() > 70 * allowed_per_second
    assert complaints < 20


def test_pauses_of_an_outage_grow_and_leave_the_speed_as_it_was() -> None:
    pace, pauses_s = SendRate(), []
    for now_s in range(0, 700, 100):
        assert pace.pause(now_s - 1, now_s)
        assert not pace.pause(now_s - 1, now_s + 0.5)  # another text that was on its way
        pauses_s.append(pace.next_s - now_s)
    assert pauses_s == [1, 2, 4, 8, 16, ACCOUNT_PAUSE_S_MAX, ACCOUNT_PAUSE_S_MAX]
    for _ in range(1_000):
        pace.begin(700)
    assert pace.next_s <= 700
    pace.taken()
    pace.pause(800, 800)
    assert pace.next_s == 801


@pytest.mark.parametrize(("asked_s", "pause_s"), [(0, 1), (RETRY_S_MAX, RETRY_S_MAX), (RETRY_S_MAX + 1, RETRY_S_MAX)])
def test_a_gateway_may_ask_for_a_longer_pause(asked_s: float, pause_s: float) -> None:
    pace = SendRate()
    pace.too_fast(0, 0, asked_s)
    assert pace.next_s == pause_s


@pytest.mark.parametrize("limit", [2, 400])
def test_no_second_has_more_than_the_limit_whatever_the_timer_does(limit: int) -> None:
    pace, began_s = SendRate(limit), []
    for now_s in (tick / 50 for tick in range(1_000) if tick % 100 < 80):  # late by 20 ms, and now and then by 400
        while now_s >= pace.next_s:
            pace.begin(now_s)
            pace.taken()
            began_s.append(now_s)
    assert 0.9 * limit <= max(sum(0 <= one - first < 1 for one in began_s) for first in set(began_s)) <= limit
