"""The ids under which the edge asks: the same step is the same payment, everything else is another."""

from __future__ import annotations

import pytest
from kibubu.payments.v1.payments_pb2 import Outcome

from ussd_edge.limits import CLOCKS_APART_MS_MAX, SHOWN_SCREEN_S_MAX
from ussd_edge.sessions import Origin
from ussd_edge.step_ids import StepIds, step_id

BASE = ("africastalking", "s1", "254712000001", 3, "1\x1f0712000002\x1f50000\x1f")


def test_the_same_step_has_the_same_id_and_any_difference_another() -> None:
    assert step_id(*BASE) == step_id(*BASE)
    assert len(step_id(*BASE)) == 16
    others = [
        ("hubtel", *BASE[1:]),
        (BASE[0], "s2", *BASE[2:]),
        (*BASE[:2], "254712000009", *BASE[3:]),
        (*BASE[:3], 4, BASE[4]),
        (*BASE[:4], "1\x1f0712000002\x1f50001\x1f"),
        (*BASE[:4], "balance"),
    ]
    assert len({step_id(*parts) for parts in (BASE, *others)}) == len(others) + 1


@pytest.mark.parametrize(("begun_ms", "age_ms_max"), [(10**12, CLOCKS_APART_MS_MAX), (0, SHOWN_SCREEN_S_MAX * 1_000)])
def test_the_oldest_payment_that_counts_as_the_sessions_own(begun_ms: int, age_ms_max: int) -> None:
    ids = StepIds(Origin("safaricom", "s1", begun_ms), "254712000001", now_ms=10**12)
    oldest_ns = (10**12 - age_ms_max) * 1_000_000
    assert not ids.is_of_another_session(Outcome(timestamp_ns=oldest_ns))
    assert ids.is_of_another_session(Outcome(timestamp_ns=oldest_ns - 1))
