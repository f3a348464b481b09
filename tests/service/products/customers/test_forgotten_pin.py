"""A new PIN by ID number and a wait, and whom that must not help."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from kibubu.customers.v1 import customers_pb2

from node.ledger.columns import AccountFlag, AccountKind
from node.service import limits
from tests.service.one_node import PIN
from tests.service.products.customers.counter import (
    DAY_S,
    ID_NUMBER,
    NEW_PIN,
    OTHER_PHONE,
    OWN_PIN,
    PHONE,
    AbortedError,
    Counter,
)

CARE = "reset_needs_customer_care"
BARS: dict[str, Callable[[Counter], Awaitable[Any]]] = {
    "blocked by an operator": lambda counter: counter.update(block=True),
    "locked by an operator": lambda counter: counter.update(change_flags={"add": AccountFlag.PIN_LOCKED}),
    "blocked from another phone": Counter.block_from_other_phone,
    "frozen": lambda counter: counter.update(change_flags={"add": AccountFlag.FROZEN}),
    "SIM swapped": lambda counter: counter.update(set_sim_swap_time_ns=counter.town.now_ns),
    "cancelled": lambda counter: counter.call("Cancel"),
}


async def _after_the_wait(counter: Counter) -> customers_pb2.CustomerResponse:
    assert (await counter.show_id()).status_name == "reset_waits"
    counter.wait(DAY_S)
    proof = await counter.show_id()
    assert proof.permit
    return proof


async def test_a_locked_pin_is_reset_after_the_wait(counter: Counter) -> None:
    await counter.join()
    await counter.lock()
    assert counter.standing().pin_state == customers_pb2.PIN_STATE_LOCKED
    asked = await counter.show_id()
    assert asked.reset_ready_time_ns == counter.standing().reset_ready_time_ns == counter.town.now_ns + DAY_S * 10**9
    counter.wait(DAY_S - 1)
    counter.elect()
    assert (await counter.show_id(), asked.permit, counter.standing().reset_is_ready) == (asked, "", False)
    counter.wait(1)
    assert counter.standing().reset_is_ready
    proof = await counter.show_id()
    assert await counter.set_pin(proof, OWN_PIN, validate_only=True) == "ok"  # the old one stays a secret
    assert [await counter.set_pin(proof) for _ in range(2)] == ["ok", "permit_not_valid"]
    assert (await counter.try_pin(NEW_PIN), counter.standing().reset_ready_time_ns) == ("ok", 0)


async def test_the_fraud_check_knows_it_as_a_reset(counter: Counter) -> None:
    counter.town.fund([(await counter.join(), 5_000_000)])
    (payee,) = counter.town.parties([AccountKind.CUSTOMER])
    large: dict[str, Any] = {"payer_msisdn": PHONE, "payee": payee.phone, "amount_minor": 1_000_000}
    assert (await counter.leader.pay(1, pin=OWN_PIN, **large)).status_name == "ok"
    await counter.set_pin(await _after_the_wait(counter))
    assert (await counter.leader.pay(2, pin=NEW_PIN, **large)).status_name == "held_for_review"


@pytest.mark.parametrize("is_locked", [False, True])
@pytest.mark.parametrize("bar", BARS)
async def test_a_thief_with_phone_and_id_is_stopped_until_the_last_step(
    counter: Counter, bar: str, is_locked: bool
) -> None:
    await counter.join()
    if is_locked:
        await counter.lock()
    proof = await _after_the_wait(counter)
    await BARS[bar](counter)
    assert (await counter.set_pin(proof), (await counter.show_id()).status_name) == ("permit_not_valid", CARE)


async def test_a_block_ends_with_the_pin_that_an_operator_gives(counter: Counter) -> None:
    await counter.join()
    await counter.update(block=True)
    assert counter.standing() == customers_pb2.Standing(pin_state=customers_pb2.PIN_STATE_BLOCKED)
    await counter.update(reset_pin=PIN)
    assert await counter.set_pin(await _after_the_wait(counter)) == "ok"


@pytest.mark.parametrize("bar", ["SIM swapped", "cancelled"])
async def test_some_bars_end(counter: Counter, bar: str) -> None:
    await counter.join()
    await counter.show_id()
    await BARS[bar](counter)
    counter.wait(limits.RESET_BARRED_DAYS * DAY_S - 1)
    assert (await counter.show_id()).status_name == CARE
    counter.wait(1)
    assert (await counter.show_id()).status_name == "reset_waits"


async def test_a_wait_that_nobody_used_is_not_left_to_the_next_thief(counter: Counter) -> None:
    await counter.join()
    await _after_the_wait(counter)
    counter.wait(limits.RESET_READY_DAYS * DAY_S)
    assert (await counter.show_id()).permit
    counter.wait(1)
    assert (await counter.show_id()).status_name == "reset_waits"


async def test_it_is_off_unless_set(counter: Counter) -> None:
    await counter.join()
    counter.change_settings(b"pin_reset_wait_h = 24", b"")
    assert ((await counter.show_id()).status_name, counter.standing().resets_by_id) == (CARE, False)


async def test_not_for_agents_added_phones_or_dormant_accounts(counter: Counter) -> None:
    counter.node.add_handle(await counter.join(), "msisdn", OTHER_PHONE)
    for phone in (counter.agent.phone, OTHER_PHONE):
        assert (await counter.show_id(msisdn=phone)).status_name == CARE
    counter.wait(731 * DAY_S)
    assert (await counter.show_id()).status_name == CARE


async def test_tries_do_not_come_back_with_time_and_do_not_lock_the_pin(counter: Counter) -> None:
    await counter.join()
    said = [(await counter.show_id(number)).status_name for number in ("1", *["11112222"] * limits.ID_TRIES_MAX)]
    assert said == ["id_number_malformed", "id_number_wrong", "id_number_wrong", "id_tries_used_up"]
    counter.wait(100 * DAY_S)
    assert ((await counter.show_id()).status_name, await counter.try_pin(OWN_PIN)) == ("id_tries_used_up", "ok")


async def test_of_many_guesses_at_once_one_is_judged(counter: Counter) -> None:
    await counter.join()
    guesses = map(counter.show_id, ("11112222", "11112223", ID_NUMBER))
    _, wrong, right = await asyncio.gather(*guesses, return_exceptions=True)
    assert isinstance(right, AbortedError)
    assert str(right) == str(wrong)


@pytest.mark.parametrize("reason", ["cancelled", "wrong ID numbers", "SIM swap"])
async def test_a_reset_that_would_be_refused_is_not_offered(counter: Counter, reason: str) -> None:
    await counter.join()
    assert counter.standing().resets_by_id
    if reason == "cancelled":
        await counter.show_id()
        await counter.call("Cancel")
    elif reason == "SIM swap":
        await counter.update(set_sim_swap_time_ns=counter.leader.now_ns)
    else:
        for _ in range(3):
            await counter.show_id("99999999")
    assert not counter.standing().resets_by_id
    counter.wait(31 * DAY_S)
    assert counter.standing().resets_by_id == (reason != "wrong ID numbers")
