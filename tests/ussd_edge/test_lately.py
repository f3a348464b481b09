"""After a store lost its data, only so many phones a second are shown their last payment."""

from __future__ import annotations

from ussd_edge.lately import Lately
from ussd_edge.limits import LATELY_PER_SECOND_MAX
from ussd_edge.store import EmbeddedStore


async def test_one_phone_more_gets_the_plain_menu() -> None:
    lately = Lately(EmbeddedStore(), lambda: 5_000)
    assert [await lately.lost_ms() for _ in range(LATELY_PER_SECOND_MAX + 1)] == [5_000] * LATELY_PER_SECOND_MAX + [0]
