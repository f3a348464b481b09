"""Whatever the network, the connector and the leader do, each transfer ends alike on both sides, in both directions."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import random
from collections import Counter

import pytest
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace

from connectors.fspiop import payer
from connectors.fspiop.messages import TransferResult
from connectors.partner import Partner
from connectors.provider_http import ProviderError, Request
from connectors.simulator.network import Reply
from connectors.simulator.wallets import ABROAD, HOME, KIBUBU
from kibubu_client.errors import KibubuError
from tests.connectors.fspiop.rig import CUSTOMER, Scheme, is_transfer
from tests.service.one_node import raw
from tests.service.products.rails.exchange import FUNDS_MINOR

PAYMENTS, INCOMING, STEPS, AMOUNT_MINOR = 25, 18, 110, 5_000
ENDINGS = ("997", "998", "999", *["001"] * 7)  # refused at the quote, refused at the transfer, stalled, delivered
IS_DELIVERED = {pb.STATE_SETTLED: True, pb.STATE_FAILED: False, pb.STATE_NEEDS_REVIEW: False}  # Only stalls stay open.


async def misbehave(scheme: Scheme, seed: int) -> tuple[dict[int, str], dict[int, str]]:
    """Return the payee of each outgoing payment, and what the sender learned about each incoming amount."""
    chance, network = random.Random(seed), random.Random(seed)
    payees = {number: f"254733{number:03d}{chance.choice(ENDINGS)}" for number in range(1, PAYMENTS + 1)}

    transfer_replies = itertools.cycle([*Reply, None, Reply.LOSE_ANSWER])

    def disturb(request: Request) -> Reply | None:
        if is_transfer(request):
            return next(transfer_replies)
        is_critical = "/transfers" in request.url.path
        return network.choice([None, None, *Reply, *[Reply.NORMAL] * (6 if is_critical else 100)])

    scheme.disturb, incoming = disturb, dict[int, asyncio.Task[tuple[str, str]]]()
    for step in range(STEPS):
        if step % 4 == 0 and (number := step // 4 + 1) in payees:
            await scheme.send(number, payees[number], amount_minor=AMOUNT_MINOR)
            if number <= INCOMING:  # The amounts are powers of two, so their sum shows which were credited.
                incoming[1 << number] = asyncio.create_task(scheme.wallets.send(CUSTOMER, 1 << number))
        await one_round(scheme, chance)
        with contextlib.suppress(ProviderError):
            if scheme.held and chance.random() < 0.5:  # late, out of order and repeated
                await scheme.post(chance.choice(scheme.held[-5:]))
            await scheme.post(forged(scheme, chance))
        if chance.random() < 0.03:
            scheme.exchange.new_leader()
        await scheme.exchange.wait(chance.choice([0, 1, 3, 20]))
    scheme.lose, scheme.disturb = "", lambda request: Reply.NORMAL
    for _ in range(8):
        await scheme.restart()  # closes the circuit breaker
        await scheme.work()
        await scheme.exchange.wait(1_000)
    for request in scheme.held:
        await scheme.post(request)
    await scheme.settle_down()
    learned = {amount: task.result()[0] if task.done() else "unknown" for amount, task in incoming.items()}
    for task in incoming.values():
        task.cancel()
    await asyncio.gather(*incoming.values(), return_exceptions=True)
    return payees, learned


def forged(scheme: Scheme, chance: random.Random) -> Request:
    """Return a result from the wrong provider, with a wrong fulfilment, or with a body that was not signed."""
    path = f"/transfers/{payer.transfer_id_of(KIBUBU, raw(chance.randint(1, PAYMENTS)))}"
    home, abroad = scheme.wallets.links[HOME], scheme.wallets.links[ABROAD]
    committed = home.request("PUT", path, KIBUBU, TransferResult("COMMITTED", "A" * 43))
    aborted = abroad.request("PUT", path, KIBUBU, TransferResult("ABORTED"))
    return chance.choice([committed, aborted, replace(committed, body=aborted.body)])


async def one_round(scheme: Scheme, chance: random.Random) -> None:
    """Take the connector's steps. Each may lose its next call to the leader, or be followed by a crash."""
    for step in (scheme.connector.claim, scheme.settle_down, scheme.connector.report):
        scheme.lose = chance.choice(["request", "response", *[""] * 18])
        with contextlib.suppress(KibubuError):
            await step()
        if chance.random() < 0.08:
            for _ in range(chance.randrange(120)):  # The crash may come between any two messages.
                await asyncio.sleep(0)
            await scheme.restart()
            return


async def violations(scheme: Scheme, payees: dict[int, str], learned: dict[int, str]) -> list[str]:
    sent = Counter(json.loads(one.body)["transferId"] for one in scheme.transfers_sent())
    found = [f"{transfer_id} was sent twice" for transfer_id, count in sent.items() if count > 1]
    states, delivered = {number: await scheme.state(number) for number in payees}, scheme.delivered()
    for number, state in states.items():
        is_open_too_long = state == pb.STATE_NEEDS_REVIEW and not payees[number].endswith("999")
        if delivered.count(payees[number]) != IS_DELIVERED[state] or is_open_too_long:
            found.append(
                f"{number} is {pb.State.Name(state)}, and was delivered {delivered.count(payees[number])} times"
            )
    gained_minor = scheme.exchange.available("otieno") - FUNDS_MINOR
    for amount, outcome in learned.items():
        if outcome == ("failed" if gained_minor & amount else "settled"):
            found.append(f"the sender of {amount} learned that it {outcome}, which the ledger contradicts")
    settled = [*states.values()].count(pb.STATE_SETTLED)
    assert scheme.exchange.available("hub") == settled * AMOUNT_MINOR - gained_minor
    assert settled, "the run was too harsh to prove anything"
    assert gained_minor, "the run was too harsh to prove anything"
    return found


@pytest.mark.parametrize("seed", range(3))
async def test_nobody_is_paid_twice_or_both_paid_and_refunded(scheme: Scheme, seed: int) -> None:
    assert await violations(scheme, *await misbehave(scheme, seed)) == []


@pytest.mark.parametrize(("fault", "shown"), [("retry", "was sent twice"), ("refund", "FAILED, and was delivered 1")])
async def test_a_planted_fault_is_found(
    scheme: Scheme, monkeypatch: pytest.MonkeyPatch, fault: str, shown: str
) -> None:
    carry_out = Partner.carry_out

    async def faulty(partner: Partner, claim: pb.Claim, lease_end_s: float) -> pb.Report:
        report = await carry_out(partner, claim, lease_end_s)
        if claim.action == pb.ACTION_SEND and report.outcome == pb.OUTCOME_UNKNOWN:
            if fault == "retry":
                return await carry_out(partner, claim, lease_end_s)
            report.outcome = pb.OUTCOME_FAILED
        return report

    monkeypatch.setattr(Partner, "carry_out", faulty)
    assert any(shown in line for line in await violations(scheme, *await misbehave(scheme, 0)))
