"""Each phone answers in its way, however often it is asked."""

from __future__ import annotations

import asyncio

import pytest

from tests.api_edge.shop import OPENING_MINOR, Shop

TRIES = 12  # more than a PIN has, and more than may be open at once


@pytest.mark.parametrize(
    ("behaviour", "code"), [("pays", 0), ("wrong_pin", 2001), ("cancels", 1032), ("too_little_money", 1)]
)
async def test_many_requests_at_once(shop: Shop, behaviour: str, code: int) -> None:
    phone = shop.customers[behaviour].phone
    await asyncio.gather(*(shop.push(PhoneNumber=phone, Timestamp=number) for number in range(TRIES)))
    assert [(await shop.push_result())["ResultCode"] for _ in range(TRIES)] == [code] * TRIES
    assert shop.town.balance(shop.paybill.account) - OPENING_MINOR == (0 if code else TRIES * 5_000)
