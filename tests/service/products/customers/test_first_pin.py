"""Only the person who was registered gets the account, and gets one whatever is lost or repeated."""

from __future__ import annotations

import asyncio

import pytest
from kibubu.customers.v1 import customers_pb2
from kibubu.payments.v1 import payments_pb2

from node.ledger.columns import AccountFlag
from node.service import limits
from tests.service.one_node import raw
from tests.service.products.customers.counter import DAY_S, NEW_PIN, OTHER_PHONE, PHONE, AbortedError, Context, Counter


async def _deposit(counter: Counter, msisdn: str) -> str:
    kind, agent = payments_pb2.PAYMENT_KIND_CASH_IN, counter.agent.phone
    return (await counter.leader.pay(next(counter.town.ids), kind=kind, payer_msisdn=agent, payee=msisdn)).status_name


async def test_the_holder_of_a_mistyped_number_gets_neither_account_nor_deposit(counter: Counter) -> None:
    await counter.register(msisdn=OTHER_PHONE)
    assert counter.standing(OTHER_PHONE).pin_state == customers_pb2.PIN_STATE_FIRST_DUE
    assert await _deposit(counter, OTHER_PHONE) == "payee_not_found"
    guesses = [await counter.show_id(f"1111222{n}", msisdn=OTHER_PHONE) for n in range(limits.ID_TRIES_MAX)]
    assert [one.tries_left for one in guesses] == [2, 1, 0]
    assert (await counter.show_id(msisdn=OTHER_PHONE)).status_name == "id_tries_used_up"
    await counter.join()
    assert await _deposit(counter, PHONE) == "ok"


async def test_the_next_dial_knows_that_a_pin_is_due_and_in_which_language(counter: Counter) -> None:
    await counter.register(language="sw")
    request = payments_pb2.GetProfilesRequest(phones=[payments_pb2.Phone(msisdn=PHONE, currency="KES")])
    (profile,) = (await counter.payments.GetProfiles(request, Context())).profiles
    assert (profile.standing.pin_state, profile.language) == (customers_pb2.PIN_STATE_FIRST_DUE, "sw")


async def test_a_registration_expires(counter: Counter) -> None:
    await counter.register()
    counter.wait(limits.REGISTRATION_DAYS * DAY_S)
    assert (await counter.show_id()).permit
    counter.wait(1)
    assert (await counter.show_id()).status_name == "payer_not_found"


@pytest.mark.parametrize("end", ["cancelled", "replaced", "agent frozen", "number taken"])
async def test_a_permit_ends_with_its_registration(counter: Counter, end: str) -> None:
    await counter.register()
    proof = await counter.show_id()
    if end == "cancelled":
        assert [(await counter.call("Cancel")).status_name for _ in range(2)] == ["ok", "nothing_to_cancel"]
    elif end == "replaced":
        await counter.register("55556666")
    elif end == "agent frozen":
        counter.town.set_flags(counter.agent.account, AccountFlag.FROZEN)
        assert (await counter.register()).status_name == "payer_frozen"
    else:
        counter.node.account("msisdn", PHONE)
    assert await counter.set_pin(proof) == "permit_not_valid"


async def test_of_two_phones_with_one_id_only_one_gets_an_account(counter: Counter) -> None:
    proofs = {phone: await counter.register(msisdn=phone, agent_msisdn="") for phone in (PHONE, OTHER_PHONE)}
    await asyncio.gather(*(counter.set_pin(one, msisdn=phone) for phone, one in proofs.items()), return_exceptions=True)
    assert await counter.set_pin(proofs[OTHER_PHONE], msisdn=OTHER_PHONE) == "id_used_before"


@pytest.mark.parametrize(
    ("entries", "but_apply", "dials_again"), [(0, False, False), (0, True, False), (1, False, True), (1, True, False)]
)
async def test_a_leader_is_lost_at_each_entry(
    counter: Counter, entries: int, but_apply: bool, dials_again: bool
) -> None:
    await counter.register()
    proof, before = await counter.show_id(), counter.store.accounts_total
    counter.node.immediate = False
    setting = asyncio.create_task(counter.set_pin(proof, request_id=raw(1)))
    for _ in range(entries):
        await counter.node.until_waiting()
        counter.node.apply_next()
    await counter.node.until_waiting()
    counter.node.lose_next(but_apply=but_apply)
    with pytest.raises(AbortedError, match="DEADLINE_EXCEEDED"):
        await setting
    counter.node.immediate = True
    counter.elect()
    if dials_again:
        counter.wait(10 * DAY_S)
        assert counter.standing().pin_state == customers_pb2.PIN_STATE_FIRST_DUE
        assert (await counter.register(msisdn=OTHER_PHONE)).status_name == "id_used_before"
        proof = await counter.show_id()
    assert await counter.set_pin(proof, request_id=raw(2 if dials_again else 1)) == "ok"
    assert (await counter.try_pin(NEW_PIN), counter.store.accounts_total) == ("ok", before + 1)


async def test_a_whole_session_again_is_answered_alike_and_logs_nothing(counter: Counter) -> None:
    async def session() -> list[str]:
        registered = await counter.register(request_id=raw(1))
        wrong = await counter.show_id("11112222", request_id=raw(2))
        proof = await counter.show_id(request_id=raw(3))
        said = [await counter.set_pin(proof, pin, validate_only=True) for pin in ("1990", NEW_PIN)]
        return [registered.status_name, wrong.status_name, *said, await counter.set_pin(proof, request_id=raw(4))]

    first, position = await session(), counter.store.applied_position
    counter.elect()
    assert await session() == first == ["ok", "id_number_wrong", "new_pin_too_easy", "ok", "ok"]
    assert counter.store.applied_position == position
    assert (await counter.register("55556666", request_id=raw(1))).status_name == "payment_id_used_for_another_payment"
    counter.wait(limits.PERMIT_S + 1)
    assert await counter.show_id(request_id=raw(3)) == await counter.show_id("11112222", request_id=raw(3))
