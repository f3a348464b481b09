"""Deposits to accounts that an agent could have made up earn as one deposit."""

from __future__ import annotations

import pytest
from kibubu.payments.v1 import payments_pb2

from node.ledger.columns import AccountKind
from node.service.payments.deposits import NEW_CUSTOMER_DAYS
from tests.service.customers.counter import DAY_S, Counter
from tests.service.town import Party

PHONES = [f"25472200001{number}" for number in range(4)]


async def open_accounts(counter: Counter, *, is_alone: bool) -> None:
    for number, phone in enumerate(PHONES):
        if is_alone:
            await counter.set_pin(
                await counter.register(f"2345678{number}", msisdn=phone, agent_msisdn=""), msisdn=phone
            )
        else:
            await counter.join(f"2345678{number}", phone)


async def commissions(counter: Counter, agent: Party, phones: list[str] = PHONES) -> list[int]:
    deposit = {"kind": payments_pb2.PAYMENT_KIND_CASH_IN, "payer": agent.number, "amount_minor": 10_100}
    outcomes = [await counter.leader.pay(next(counter.town.ids), payee=phone, **deposit) for phone in phones]
    assert {one.status_name for one in outcomes} == {"ok"}
    return [one.commission_minor for one in outcomes]


@pytest.mark.parametrize("is_alone", [True, False])
async def test_a_ring_of_new_accounts_earns_one_commission(counter: Counter, is_alone: bool) -> None:
    await open_accounts(counter, is_alone=is_alone)
    others = [one.phone for one in counter.town.parties([AccountKind.CUSTOMER] * 2)]
    assert await commissions(counter, counter.agent, [others[0], *PHONES, others[1]]) == [800, 800, 0, 0, 0, 800]
    counter.wait(NEW_CUSTOMER_DAYS * DAY_S)
    assert await commissions(counter, counter.agent) == ([800, 0, 0, 0] if is_alone else [800] * 4)


async def test_customers_of_another_agent_each_earn_a_commission(counter: Counter) -> None:
    await open_accounts(counter, is_alone=False)
    (other,) = counter.town.parties([AccountKind.AGENT], shillings=1_000)
    assert await commissions(counter, other) == [800] * 4
