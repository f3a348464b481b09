"""With `pool_deposit_commissions`, deposits to accounts that an agent could have made up earn as one deposit."""

from __future__ import annotations

from typing import Any

import pytest
from kibubu.payments.v1 import payments_pb2

from node.ledger.columns import AccountKind
from node.service.accounts.customer_settings import settings_from
from node.service.payments.stages.pricing import NEW_CUSTOMER_DAYS
from tests.service.products.customers.counter import DAY_S, Counter
from tests.service.town import Party

PHONES = [f"25472200001{number}" for number in range(4)]
POOLING = b"pool_deposit_commissions = true"
# The sample of release 0.2.0, without its comments.
DOCUMENT_OF_0_2_0 = b"""
currency = "KES"
age_years_min = 18
agent_registrations_day_max = 50
self_registration_tier = 2
self_registrations_day_max = 1000
pin_reset_wait_h = 24

[tier_by_id]
national_id = 1
passport = 2
"""


async def open_accounts(counter: Counter, *, is_alone: bool) -> None:
    for number, phone in enumerate(PHONES):
        if is_alone:
            await counter.set_pin(
                await counter.register(f"2345678{number}", msisdn=phone, agent_msisdn=""), msisdn=phone
            )
        else:
            await counter.join(f"2345678{number}", phone)


async def commissions(counter: Counter, agent: Party, phones: list[str] = PHONES) -> list[int]:
    deposit: dict[str, Any] = {"kind": payments_pb2.PAYMENT_KIND_CASH_IN, "payer": agent.number, "amount_minor": 10_100}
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


@pytest.mark.parametrize("is_alone", [True, False])
async def test_each_account_earns_one_commission_when_pooling_is_off(counter: Counter, is_alone: bool) -> None:
    counter.change_settings(POOLING, b"pool_deposit_commissions = false")
    await open_accounts(counter, is_alone=is_alone)
    assert await commissions(counter, counter.agent, [*PHONES, PHONES[0]]) == [800, 800, 800, 800, 0]


@pytest.mark.parametrize("is_alone", [True, False])
async def test_a_document_of_0_2_0_keeps_its_commissions_until_pooling_is_set(counter: Counter, is_alone: bool) -> None:
    counter.town.document("customers", "KES", DOCUMENT_OF_0_2_0)
    counter.elect()
    await open_accounts(counter, is_alone=is_alone)
    assert await commissions(counter, counter.agent, [*PHONES, PHONES[0]]) == [800, 800, 800, 800, 0]
    counter.town.document("customers", "KES", POOLING + DOCUMENT_OF_0_2_0)
    counter.wait(DAY_S)
    assert await commissions(counter, counter.agent) == [800, 0, 0, 0]


def test_pooling_must_be_true_or_false() -> None:
    with pytest.raises(ValueError, match=r"^pool_deposit_commissions: "):
        settings_from(b'pool_deposit_commissions = "yes"' + DOCUMENT_OF_0_2_0)
