"""Two connectors and staff work against a misbehaving partner, while leaders change and log entries are lost."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any

import pytest
from kibubu.rails.v1 import rails_pb2 as pb

from node.products.rails.records.outgoing import Standing
from tests.service.one_node import OneNode
from tests.service.products.rails.exchange import PRICE_MINOR, Exchange
from tests.service.street import AbortedError

PAYMENTS, STEPS = 24, 400


@pytest.fixture(autouse=True)
def _without_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulated minutes would pass while a real thread waits for a processor, so a seed would not repeat its run."""

    async def to_thread(function, *arguments, **named):
        await asyncio.sleep(0)
        return function(*arguments, **named)

    monkeypatch.setattr(asyncio, "to_thread", to_thread)


class Simulation:
    def __init__(self, node: OneNode, seed: int) -> None:
        self.exchange, self.node, self.random = Exchange(node), node, random.Random(seed)
        self.bought = 0
        self.sends = Counter[int]()
        self.truth: dict[int, int] = {}  # the partner's final outcome of each request that it received
        self.reports: list[tuple[int, int]] = []  # any of them may arrive again, at any time
        self.tasks: list[asyncio.Task[None]] = []

    async def connector(self) -> None:
        for number, action in await self.exchange.claim(count=2):
            if action == pb.ACTION_SEND:
                self.sends[number] += 1
                if self.random.random() < 0.2:
                    continue  # The connector crashed before it sent the request.
                self.truth[number] = self.random.choice([pb.OUTCOME_SETTLED, pb.OUTCOME_SETTLED, pb.OUTCOME_FAILED])
            known = [pb.OUTCOME_ACCEPTED, self.truth[number]] if number in self.truth else []
            self.reports.append((number, self.random.choice([pb.OUTCOME_UNKNOWN, *known])))
            await self.exchange.report(*self.reports[-1])

    async def repeat_report(self) -> None:
        if self.reports:
            await self.exchange.report(*self.random.choice(self.reports))

    async def change_mind(self) -> None:
        """The partner reverses or contradicts an outcome that Kibubu has recorded."""
        number = self.random.randint(1, self.bought)
        state = (await self.exchange.shown(number)).state
        if state == pb.STATE_SETTLED and self.random.random() < 0.5:
            self.truth[number] = pb.OUTCOME_REVERSED
            self.reports.append((number, pb.OUTCOME_REVERSED))
        elif state == pb.STATE_FAILED:
            self.reports.append((number, pb.OUTCOME_SETTLED))

    async def staff(self) -> None:
        """Staff resolve a payment by the partner's statement."""
        for number in (await self.exchange.in_review())[:1]:
            resolution = (await self.exchange.shown(number)).resolutions[-1:]
            if resolution == [pb.RESOLUTION_REFUND] and self.truth.get(number) == pb.OUTCOME_SETTLED:
                resolution = [pb.RESOLUTION_DELIVERED]
            for one in resolution:
                reason = f"Statement, line {self.random.randrange(10**9)}"
                await self.exchange.approve(await self.exchange.propose(number, one, reason))

    async def attempt(self, work: Coroutine[Any, Any, None]) -> None:
        with suppress(AbortedError):
            await work

    async def step(self) -> None:
        def wait() -> Coroutine[Any, Any, None]:
            return self.exchange.wait(self.random.choice([1, 70, 400]))

        work = self.random.choice(
            [self.connector, self.connector, self.repeat_report, self.change_mind, self.staff, wait]
        )
        self.tasks.append(asyncio.create_task(self.attempt(work())))
        for _ in range(20):
            await asyncio.sleep(0)
        if self.random.random() < 0.06:
            self.node.term += 1
            kept = self.random.randint(0, len(self.node.waiting))
            for index in range(len(self.node.waiting)):
                self.node.lose_next(but_apply=index < kept)
            if self.random.random() < 0.5:  # Otherwise the same node is elected again.
                self.exchange.new_leader()
        while self.node.waiting and self.random.random() < 0.7:
            self.node.apply_next()

    async def run(self) -> None:
        for step in range(STEPS):
            # Purchases are spread over the run, because those that wait too long are refunded unsent.
            self.node.immediate = not self.node.waiting
            while self.node.immediate and self.bought < min(4 + 4 * (step // 50), PAYMENTS):
                await self.exchange.buy(self.bought + 1)
                self.bought += 1
            self.node.immediate = False
            await self.step()
        self.node.immediate = True
        while self.node.waiting:
            self.node.apply_next()
        await asyncio.gather(*self.tasks)
        for report in self.reports:
            await self.exchange.report(*report)
        for _ in range(3 * PAYMENTS):
            await self.exchange.wait(1_000)
            await self.staff()

    async def check(self) -> None:
        assert set(self.sends.values()) == {1}, "a payment was sent twice"
        assert len(self.sends) > PAYMENTS // 2
        delivered = {number for number, outcome in self.truth.items() if outcome == pb.OUTCOME_SETTLED}
        shown = {number: await self.exchange.shown(number) for number in range(1, PAYMENTS + 1)}
        assert {number for number, one in shown.items() if one.state == pb.STATE_SETTLED} == delivered
        assert self.exchange.money() == (len(delivered) * PRICE_MINOR,) * 2
        assert not (await self.exchange.call("ListOutgoingPayments")).total


@pytest.mark.parametrize("seed", range(6))
async def test_nobody_is_sent_twice_or_both_refunded_and_delivered(node: OneNode, seed: int) -> None:
    simulation = Simulation(node, seed)
    await simulation.run()
    await simulation.check()


async def test_planted_resend_is_found(node: OneNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Standing, "may_be_sent", property(lambda one: one.is_reserved and not one.progress.is_final))
    simulation = Simulation(node, 0)
    await simulation.run()
    with pytest.raises(AssertionError, match="sent twice"):
        await simulation.check()
