"""`python -m tests.service.products.standing_orders.cost ORDERS` times one day's run, beside ordinary payments.

It uses the real ledger and payment pipeline on one node, with a simulated calendar. It has no replication and no
network, and a stand-in answers for the fraud model.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

import numpy as np
from kibubu.standing_orders.v1 import standing_orders_pb2 as pb

from node.ledger.columns import AccountKind
from node.products.standing_orders.orders import credentials_of
from node.products.standing_orders.records import RUN, OrderStore
from tests.service.one_node import raw
from tests.service.operations.shop import Shop
from tests.service.products.standing_orders.customer import KEY, SETTINGS, Customer
from tests.service.town import Party

_AT_ONCE, _PAUSE_S = 500, 0.005


class Result(NamedTuple):
    paid: int
    reminding_s: float
    paying_s: float
    paying_cpu_s: float
    usual_p99_ms: float
    paying_p99_ms: float


async def _pay_until(shop: Shop, people: list[Party], end: asyncio.Future[None]) -> float:
    """Return the p99 in milliseconds, counted from the time at which each payment was due."""
    latencies_s: list[float] = []
    while not end.done():
        due_at, payer = time.perf_counter() + _PAUSE_S, people[1 + len(latencies_s) % (len(people) - 1)]
        await asyncio.sleep(_PAUSE_S)
        outcome = await shop.leader.pay(
            shop.town.new_id(), payer_msisdn=payer.phone, payee=people[0].phone, amount_minor=100
        )
        assert not outcome.status, outcome.status_name
        latencies_s.append(time.perf_counter() - due_at)
    await end
    return float(np.quantile(latencies_s, 0.99)) * 1e3


async def measure(shop: Shop, orders: int, usual_s: float = 5) -> Result:
    """Give each of `orders` customers a monthly order to another customer, all due on the same day."""
    customer, view = Customer(shop), shop.leader.view
    shop.town.document("standing_orders", KEY, SETTINGS)
    await customer.next_day()
    for first in range(0, orders, _AT_ONCE):
        people = shop.town.parties([AccountKind.CUSTOMER] * min(_AT_ONCE, orders - first), shillings=10_000)
        book = OrderStore(view)
        for payer, payee in zip(people, [shop.friend, *people], strict=False):
            terms = customer.terms(payee=payee.phone, every_days=0, every_months=1, first_day=customer.today + 2)
            new = book.drafted(payer.account, terms)
            assert isinstance(new, pb.StoredOrder), new
            book.approve(new, new.fee_max_minor, credentials_of(view, payer.account))
            book.add(new, raw(payer.account))
        assert await book.draft.commit(shop.leader.admission)
    others = shop.town.parties([AccountKind.CUSTOMER] * 100, shillings=10_000)
    started_at = time.perf_counter()
    await _pay_until(shop, others, asyncio.ensure_future(customer.next_day()))
    reminding_s = time.perf_counter() - started_at
    usual_ms = await _pay_until(shop, others, asyncio.ensure_future(asyncio.sleep(usual_s)))
    started_at, cpu_s = time.perf_counter(), time.process_time()
    paying_ms = await _pay_until(shop, others, asyncio.ensure_future(customer.next_day()))
    times = reminding_s, time.perf_counter() - started_at, time.process_time() - cpu_s
    return Result(RUN.read_or_empty(shop.store, "KES").paid, *times, usual_ms, paying_ms)


async def _main(orders: int) -> None:
    with tempfile.TemporaryDirectory() as folder:
        shop = Shop(Path(folder), map_bytes=64 << 30)
        result = await measure(shop, orders)
        shop.store.close()
    print(", ".join(f"{name} {value:,.1f}" for name, value in result._asdict().items()))


if __name__ == "__main__":
    asyncio.run(_main(int(sys.argv[1])))
