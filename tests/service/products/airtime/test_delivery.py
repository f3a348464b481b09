"""Airtime that a provider sells: reserved, then posted or voided as it answers, asked again when it does not."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest
from kibubu.payments.v1 import payments_pb2

from node.ledger.entry import encode_entry
from node.ledger.statuses import TransferCode
from node.payments.kinds import AIRTIME_WAITS_S
from node.payments.plan import Leg, derived_id, pack_chain
from node.products.airtime.jobs import PAUSE_S_MAX, PAUSE_S_MIN, AirtimeRunner, SimulatedProvider, TopUp
from node.products.airtime.product import PRODUCT
from node.service.payments.stored import StoredPayments
from tests.service.leader import Leader, available_minor
from tests.service.one_node import START_NS, OneNode

AIRTIME = payments_pb2.PAYMENT_KIND_BUY_AIRTIME
DONE, REFUSED, SILENT = "0712000007", "0712000008", "0712000009"


class Kiosk:
    def __init__(self, node: OneNode) -> None:
        self.node = node
        self.people = node.people()
        self.leader = Leader(node, airtime_waits=True)
        self.now_s = 0.0
        self.provider = SimulatedProvider()
        self.runner = self.run_with(self.provider)

    def run_with(self, provider: SimulatedProvider) -> AirtimeRunner:
        """A leader that has just taken over."""
        return AirtimeRunner(
            self.node, self.node.store, self.leader.view, self.leader.admission, provider, lambda: self.now_s
        )

    async def buy(self, number: int, msisdn: str = DONE) -> payments_pb2.Outcome:
        return await self.leader.pay(number, kind=AIRTIME, payee=msisdn, amount_minor=5_000)

    def has(self) -> list[int]:
        return [available_minor(self.node, self.people[name]) for name in ("wanjiku", "airtime")]

    def end(self, number: int) -> Any:
        return StoredPayments(self.leader.view).lookup(number).end


@pytest.fixture
async def kiosk(node: OneNode) -> Kiosk:
    return Kiosk(node)


async def test_a_purchase_is_reserved_and_then_done(kiosk: Kiosk) -> None:
    told = await kiosk.buy(1)
    assert (told.status_name, told.gsma_code, told.payee_name) == ("provider_has_not_answered", "", "254712000007")
    assert told.expire_time_ns == told.timestamp_ns + AIRTIME_WAITS_S * 10**9
    assert (kiosk.has(), kiosk.end(1)) == ([995_000, 0], payments_pb2.PAYMENT_END_WAITS)
    assert await kiosk.runner.poll() == 1
    assert (kiosk.has(), kiosk.end(1)) == ([995_000, 5_000], payments_pb2.PAYMENT_END_POSTED)
    assert await kiosk.runner.poll() == 0
    assert kiosk.provider.topped_up == {(1).to_bytes(16, "big"): 5_000}
    assert (await kiosk.buy(1)).duplicate


async def test_what_the_provider_refuses_goes_back(kiosk: Kiosk) -> None:
    await kiosk.buy(1, REFUSED)
    assert await kiosk.runner.poll() == 1
    assert (kiosk.has(), kiosk.end(1)) == ([1_000_000, 0], payments_pb2.PAYMENT_END_VOIDED)
    assert not kiosk.provider.topped_up


async def test_no_answer_is_asked_again_ever_more_slowly_and_topped_up_once(kiosk: Kiosk) -> None:
    await kiosk.buy(1, SILENT)
    assert await kiosk.runner.poll() == 0
    assert await kiosk.runner.poll() == 0  # not yet due
    kiosk.now_s += PAUSE_S_MIN
    assert await kiosk.runner.poll() == 0
    kiosk.now_s += PAUSE_S_MIN
    assert await kiosk.runner.poll() == 0  # twice as long by now
    kiosk.now_s += PAUSE_S_MIN
    assert await kiosk.runner.poll() == 1
    assert kiosk.provider.topped_up == {(1).to_bytes(16, "big"): 5_000}
    assert kiosk.has() == [995_000, 5_000]


async def test_a_leader_that_takes_over_goes_on(kiosk: Kiosk) -> None:
    await kiosk.buy(1, SILENT)
    await kiosk.runner.poll()
    kiosk.node.store.checkpoint(wait=True)
    kiosk.node.is_leader = False
    assert await kiosk.runner.poll() == 0
    kiosk.node.is_leader = True
    successor = kiosk.run_with(kiosk.provider)
    assert await successor.poll() == 0
    kiosk.now_s += PAUSE_S_MIN
    assert await successor.poll() == 1
    assert (kiosk.has(), len(kiosk.provider.topped_up)) == ([995_000, 5_000], 1)


async def test_two_leaders_post_once(kiosk: Kiosk) -> None:
    await kiosk.buy(1)
    kiosk.node.immediate = False
    looks = [asyncio.ensure_future(runner.poll()) for runner in (kiosk.runner, kiosk.run_with(kiosk.provider))]
    while len(kiosk.node.waiting) < 1:
        await asyncio.sleep(0)
    while kiosk.node.waiting:
        kiosk.node.apply_next()
        for _ in range(20):
            await asyncio.sleep(0)
    await asyncio.gather(*looks)
    assert kiosk.has() == [995_000, 5_000]


async def test_an_end_that_the_ledger_refused_is_tried_under_another_id(kiosk: Kiosk) -> None:
    await kiosk.buy(1)
    used = Leg(kiosk.people["wanjiku"], kiosk.people["otieno"], 10**9, TransferCode.PRINCIPAL, 404,
               transfer_id=derived_id(1, "end"))  # fmt: skip
    kiosk.node.immediate = False
    look = asyncio.ensure_future(kiosk.runner.poll())
    await kiosk.node.until_waiting()
    kiosk.node.write(encode_entry(START_NS, transfers=pack_chain(9, [used])))
    kiosk.node.apply_next()
    kiosk.node.immediate = True
    assert (await look, kiosk.has()) == (0, [995_000, 0])
    assert [await kiosk.runner.poll(), await kiosk.runner.poll()] == [1, 0]
    assert (kiosk.has(), len(kiosk.provider.topped_up)) == ([995_000, 5_000], 1)


class Broken(SimulatedProvider):
    def __init__(self) -> None:
        self.asked = 0

    async def top_up(self, purchase: payments_pb2.Payment) -> TopUp:
        self.asked += 1
        raise ConnectionError("no route")


async def test_a_provider_that_fails_is_unknown_and_never_a_refusal(kiosk: Kiosk) -> None:
    provider = Broken()
    runner = kiosk.run_with(provider)
    await kiosk.buy(1)
    for _ in range(12):
        assert await runner.poll() == 0
        kiosk.now_s += PAUSE_S_MAX
    assert (provider.asked, kiosk.end(1)) == (12, payments_pb2.PAYMENT_END_WAITS)
    assert kiosk.has() == [995_000, 0]


async def test_many_are_asked_for_a_few_at_a_time(kiosk: Kiosk) -> None:
    for number in range(1, 41):
        await kiosk.buy(number)
    ended = [await kiosk.runner.poll() for _ in range(3)]
    assert ended == [16, 16, 8]
    assert kiosk.has() == [800_000, 200_000]


async def test_the_operators_own_airtime_is_done_at_once(kiosk: Kiosk) -> None:
    told = await Leader(kiosk.node).pay(1, kind=AIRTIME, payee=DONE, amount_minor=5_000)
    assert (told.status_name, kiosk.has()) == ("ok", [995_000, 5_000])
    assert await kiosk.runner.poll() == 0
    assert PRODUCT.jobs["simulated-airtime"](None, kiosk.node, SimpleNamespace(airtime_provider="instant")) is None


async def test_what_waits_for_its_provider_is_not_looked_through_again(
    kiosk: Kiosk, monkeypatch: pytest.MonkeyPatch
) -> None:
    await kiosk.buy(1, SILENT)
    assert await kiosk.runner.poll() == 0

    def looked(*_: object, **__: object) -> None:
        raise AssertionError("what waits was looked through")

    for reader in ("waiting_references", "transfer_at", "lookup_payment"):
        monkeypatch.setattr(kiosk.node.store, reader, looked)
    assert [await kiosk.runner.poll() for _ in range(3)] == [0, 0, 0]


async def test_a_provider_is_not_asked_just_before_the_reservation_expires(kiosk: Kiosk) -> None:
    await kiosk.buy(1)
    kiosk.leader.now_ns = START_NS + (AIRTIME_WAITS_S - 1) * 10**9
    await kiosk.run_with(provider := Broken()).poll()
    assert provider.asked == 0


async def test_a_provider_is_not_asked_for_a_purchase_whose_time_is_up(kiosk: Kiosk) -> None:
    await kiosk.buy(1, SILENT)
    await kiosk.runner.poll()
    kiosk.node.write(encode_entry(START_NS + (AIRTIME_WAITS_S + 1) * 10**9))
    kiosk.now_s += PAUSE_S_MAX
    assert await kiosk.runner.poll() == 0
    assert (kiosk.has(), kiosk.runner._waiting) == ([1_000_000, 0], [])
