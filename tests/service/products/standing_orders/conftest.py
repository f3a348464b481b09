"""Fixtures for the tests of standing orders."""

from __future__ import annotations

import pytest

from tests.service.operations.shop import Shop
from tests.service.products.standing_orders.customer import KEY, SETTINGS, Customer


@pytest.fixture
async def customer(shop: Shop) -> Customer:
    shop.town.document("standing_orders", KEY, SETTINGS)
    made = Customer(shop)
    await made.next_day()
    return made
