"""Whatever the provider, the connector and the leader do, nobody gets two deliveries, or a delivery and a refund."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import random
from collections import Counter

import pytest
from kibubu.rails.v1 import rails_pb2 as pb

from connectors.partner import Partner
from connectors.simulator.airtime import AFRICAS_TALKING
from connectors.simulator.network import DeliveryStatus, Reply, Scenario
from kibubu_client.errors import KibubuError
from tests.connectors.rig import PARTNER_OF, Rig, number_of
from tests.service.products.rails.exchange import PRICE_MINOR

PURCHASES, STEPS = 30, 150
STATUSES_ALLOWED = {  # what the network may have done, by the payment's final state
    pb.STATE_SETTLED: {
        DeliveryStatus.DELIVERED,
        DeliveryStatus.REVERSED,
    },  # The callback of a reversal may have been lost.
    pb.STATE_FAILED: {None, DeliveryStatus.FAILED, DeliveryStatus.REVERSED},
    pb.STATE_REVERSED: {DeliveryStatus.REVERSED},
    pb.STATE_NEEDS_REVIEW: {None, *DeliveryStatus},
}


async def misbehave(rig: Rig, provider: str, seed: int) -> None:
    chance = random.Random(seed)
    plans = {
        number_of(provider, number): (
            chance.choice([*Scenario, Scenario.DELIVER, Scenario.DELIVER]),
            chance.choice([*Reply, *[Reply.NORMAL] * 6]),
        )
        for number in range(1, PURCHASES + 1)
    }
    rig.network.script, rig.network.remembers_keys = plans.__getitem__, False
    rig.held_callbacks, orders = [], rig.network.orders
    statuses = [*DeliveryStatus][: 3 if provider == AFRICAS_TALKING else 4]
    for step in range(STEPS):
        if step % 4 == 0 and step // 4 < PURCHASES:
            await rig.buy(provider, step // 4 + 1)
        await one_round(rig, chance)
        if chance.random() < 0.3:
            await rig.network.advance()
        if rig.held_callbacks and chance.random() < 0.5:  # late, out of order and repeated
            await rig.deliver(*chance.choice(rig.held_callbacks))
        if orders and chance.random() < 0.3:
            forged = dataclasses.replace(chance.choice([*orders.values()]), status=chance.choice(statuses))
            await rig.forge(provider, rig.network.callback_bodies[provider](forged))
        if chance.random() < 0.03:
            rig.exchange.new_leader()
        if chance.random() < 0.03:
            rig.airtime.token += "0"
        await rig.exchange.wait(chance.choice([0, 1, 3, 20]))
    rig.lose, rig.held_callbacks = "", None
    for _ in range(8):
        await rig.restart()  # closes the circuit breaker
        await rig.network.advance()
        await rig.work()
        await rig.exchange.wait(1_000)


async def one_round(rig: Rig, chance: random.Random) -> None:
    """Take the connector's steps. Each may lose its call to the leader, or be followed by a crash."""
    connector = rig.connector

    async def reach_provider() -> None:
        await asyncio.gather(*connector.calls)

    for step in (connector.request_queries, connector.claim, reach_provider, connector.report):
        rig.lose = chance.choice(["request", "response", *[""] * 18])
        with contextlib.suppress(KibubuError):
            await step()
        if chance.random() < 0.05:
            for _ in range(chance.randrange(12)):  # The crash may come in the middle of a call to the provider.
                await asyncio.sleep(0)
            await rig.restart()
            return


async def violations(rig: Rig, provider: str) -> list[str]:
    orders = rig.network.orders.values()
    found = [f"{msisdn} was sent twice" for msisdn, n in Counter(one.recipient for one in orders).items() if n > 1]
    statuses = {one.recipient: one.status for one in orders}
    states = {number: await rig.state(number) for number in range(1, PURCHASES + 1)}
    for number, state in states.items():
        if (status := statuses.get(number_of(provider, number))) not in STATUSES_ALLOWED[state]:
            found.append(f"{number} is {pb.State.Name(state)}, but the network has {status}")
    counts = Counter(states.values())
    settled, reserved = counts[pb.STATE_SETTLED], counts[pb.STATE_NEEDS_REVIEW]
    assert rig.money() == ((settled + reserved) * (PRICE_MINOR + rig.fee_minor), settled * PRICE_MINOR)
    assert settled, "the run was too harsh to prove anything"
    return found


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("provider", PARTNER_OF)
async def test_nobody_is_delivered_twice_or_both_delivered_and_refunded(rig: Rig, provider: str, seed: int) -> None:
    await misbehave(rig, provider, seed)
    assert await violations(rig, provider) == []


@pytest.mark.parametrize(("fault", "shown"), [("retry", "was sent twice"), ("refund", "the network has delivered")])
async def test_a_planted_fault_is_found(rig: Rig, monkeypatch: pytest.MonkeyPatch, fault: str, shown: str) -> None:
    carry_out = Partner.carry_out

    async def faulty(partner: Partner, claim: pb.Claim, lease_end_s: float) -> pb.Report:
        report = await carry_out(partner, claim, lease_end_s)
        if claim.action == pb.ACTION_SEND and report.outcome == pb.OUTCOME_UNKNOWN:
            if fault == "retry":
                return await carry_out(partner, claim, lease_end_s)
            report.outcome = pb.OUTCOME_FAILED
        return report

    monkeypatch.setattr(Partner, "carry_out", faulty)
    await misbehave(rig, AFRICAS_TALKING, 0)
    assert any(shown in line for line in await violations(rig, AFRICAS_TALKING))
