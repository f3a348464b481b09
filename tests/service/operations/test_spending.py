"""A key's amount a day."""

from __future__ import annotations

import asyncio

from kibubu.business.v1 import operations_pb2 as pb

from kibubu_client.country_clock import clock_of
from tests.service.operations.shop import Shop, ending, pay


async def test_it_is_exact_and_ends_at_the_countrys_midnight(shop: Shop) -> None:
    shop.credential = shop.key(daily_max_minor={"KES": 45_000})
    order = pay(shop.till, shop.customer)
    answers = await asyncio.gather(*(shop.submit(order) for _ in range(8)))
    assert [*map(ending, answers)] == ["pending"] * 3 + ["rate_limited"] * 5
    await shop.later(answers[0].operation)
    shop.elect()
    assert (await shop.submit(order, idempotency_key=answers[0].operation.idempotency_key)).duplicate
    paid = await shop.collect(pay(shop.friend, shop.till))
    refund = pb.Order(reverse=pb.Reverse(operation_id=paid.operation_id, amount_minor=1))
    wait_s = (await shop.submit(refund, keeps_refusals=True)).refusal.retry_after_s
    assert shop.town.now_ns + wait_s * 10**9 == clock_of("KES").midnight_ns(shop.town.now_ns, 1)
    for seconds, expected in ((wait_s - 1, "rate_limited"), (1, "pending")):
        await shop.later(paid, seconds)
        assert ending(await shop.submit(order, idempotency_key="again")) == expected


async def test_what_fails_is_given_back_to_its_own_day(shop: Shop) -> None:
    shop.credential = shop.key(daily_max_minor={"KES": 15_000}, approval_above_minor=0)
    order = pay(shop.till, shop.customer)
    await shop.decide(await shop.run(order), pb.DECISION_CANCEL, shop.credential)
    yesterdays = await shop.later(await shop.run(order), 86_399)
    await shop.run(order)
    assert ending(await shop.later(yesterdays, 1)) == "expired"
    assert ending(await shop.submit(order)) == "rate_limited"
