"""A list is walked no further than its limits."""

from __future__ import annotations

import pytest
from kibubu.business.v1 import accounts_pb2

from node.service import limits
from node.service.operations import paging
from node.service.operations.refusals import RefusedError
from tests.service.operations.instruments import MANDATE, asking, read
from tests.service.operations.shop import Shop, named


async def test_the_limits_of_a_window() -> None:
    most = 5 + limits.WINDOW_MAX + limits.WINDOW_COUNTED_MAX
    for total in (most, most + 1, 10**9):
        inside, count = await paging.page_of(range(total), accounts_pb2.Window(offset=5, limit=limits.WINDOW_MAX))
        assert (inside[0], len(inside)) == (5, limits.WINDOW_MAX)
        assert count == {"available": most, "is_count_cut": total > most}
    last = limits.WINDOW_WALK_MAX - 1
    inside, count = await paging.page_of(range(10**9), accounts_pb2.Window(offset=last, limit=1))
    assert (inside, count) == ([last], {"available": last + 2, "is_count_cut": True})
    for beyond in (accounts_pb2.Window(offset=last, limit=2), accounts_pb2.Window(limit=limits.WINDOW_MAX + 1)):
        with pytest.raises(RefusedError):
            await paging.page_of(range(10**9), beyond)


async def test_an_answer_that_no_call_could_carry_asks_for_a_smaller_limit(shop: Shop) -> None:
    count = limits.WINDOW_BYTES_MAX // 16_000 + 1
    await shop.submit_all([shop.submission(asking(shop.paybill), context=bytes(16_000)) for _ in range(count)])
    for limit, field in ((count - 5, ""), (count, "limit")):
        page = await read(shop, "ListConsents", account=named(shop.paybill), kind=MANDATE, window={"limit": limit})
        assert page.refusal.field == field
