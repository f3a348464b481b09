"""A client that asks again pays once, with a key of its own or without."""

from __future__ import annotations

import asyncio

import pytest

from api_edge.dialects.daraja import repeats
from tests.api_edge.shop import OPENING_MINOR, Shop


@pytest.fixture(autouse=True)
def one_clock(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(repeats, "time_ns", lambda: shop.town.now_ns)


async def test_the_same_content_is_a_retry_then_a_duplicate_then_the_next_payment(shop: Shop) -> None:
    for month in range(1, 8):
        (first,) = {answer.text for answer in await asyncio.gather(*(shop.converse() for _ in range(3)))}
        receipt = (await shop.result())["TransactionID"]
        shop.town.pass_time(shop.api.leader, repeats.RETRY_S + 0.5)
        assert (await shop.converse()).text == first
        for seconds in (1, repeats.DUPLICATE_S - repeats.RETRY_S - 1):
            shop.town.pass_time(shop.api.leader, seconds)
            refused = await shop.converse()
            assert (refused.status_code, receipt in refused.text) == (409, True)
        assert shop.gained_minor == month * 5_000
        shop.town.pass_time(shop.api.leader, 1)


async def test_what_has_failed_may_be_tried_again(shop: Shop) -> None:
    for minor, code in ((-OPENING_MINOR, 1), (OPENING_MINOR, 0)):
        shop.town.fund([(shop.paybill.account, minor)])
        await shop.converse()
        assert (await shop.result())["ResultCode"] == code
    await shop.converse(Occasion="bonus")
    assert (await shop.result())["ReferenceData"] == {"ReferenceItem": {"Key": "Occasion", "Value": "bonus"}}
    assert shop.gained_minor == 10_000


async def test_a_key_of_the_callers_holds_for_ever_at_every_edge(shop: Shop) -> None:
    first = await shop.converse(OriginatorConversationID="pay-1")
    assert (await shop.result())["OriginatorConversationID"] == "pay-1"
    shop.town.pass_time(shop.api.leader, 400 * 86_400)
    shop.http = shop.api.http
    shop.http.auth, shop.http.headers["Idempotency-Key"] = shop.auth, "pay-1"
    assert (await shop.converse()).json() == first.json()
    assert (await shop.converse(Amount=51)).json()["errorCode"] == "500.002.1001"
    assert shop.gained_minor == 5_000
