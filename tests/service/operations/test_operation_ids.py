"""New operation IDs cannot be computed by outsiders, and those of release 0.2.0 still resolve."""

from __future__ import annotations

import asyncio

import pytest
from kibubu.business.v1.operations_pb2 import Operation

from node.ledger.ruleset import NEWEST
from node.service.api_keys.keys import ApiKey
from node.service.operations import stored
from tests.service.operations.shop import Shop, ending, pay


async def test_an_id_does_not_follow_from_the_idempotency_key_alone_and_outlasts_its_leader(shop: Shop) -> None:
    order = pay(shop.till, shop.friend)
    first = await shop.run(order, idempotency_key="order-1")
    assert first.operation_id != stored.operation_id_of("duka", "test", "order-1")
    shop.elect()
    assert (await shop.run(order, idempotency_key="order-1")).operation_id == first.operation_id
    assert shop.gained(shop.friend) == 15_000


async def test_an_operation_from_before_the_upgrade_keeps_its_id(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    order, unkeyed_id = pay(shop.till, shop.friend), stored.operation_id_of("duka", "test", "old")
    with monkeypatch.context() as old_rules:
        old_rules.setattr(stored, "SAFEGUARDS", NEWEST + 1)
        assert (await shop.run(order, idempotency_key="old")).operation_id == unkeyed_id
    again = await shop.submit(order, idempotency_key="old")
    assert (again.duplicate, again.operation.operation_id) == (True, unkeyed_id)
    assert (await shop.get(dialect="test", idempotency_key="old")).operation.operation_id == unkeyed_id
    assert (await shop.run(order, idempotency_key="new")).operation_id != stored.operation_id_of("duka", "test", "new")


async def test_a_request_that_overlaps_the_upgrade_is_paid_once(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    order, kind = pay(shop.till, shop.friend), shop.business.operations.kinds["pay"]
    is_waiting, may_go_on = asyncio.Event(), asyncio.Event()

    async def wait(key: ApiKey, operation: Operation) -> None:
        is_waiting.set()
        await may_go_on.wait()

    with monkeypatch.context() as old_rules:
        old_rules.setattr(stored, "SAFEGUARDS", NEWEST + 1)
        old_rules.setattr(kind, "prepare", wait)
        slow = asyncio.create_task(shop.submit(order, idempotency_key="once"))
        await is_waiting.wait()
    retry = await shop.run(order, idempotency_key="once")
    may_go_on.set()
    assert (ending(await slow), ending(await shop.later(retry))) == ("unavailable", "completed")
    assert shop.gained(shop.friend) == 15_000
