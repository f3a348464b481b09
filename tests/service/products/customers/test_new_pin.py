"""A PIN is changed in steps, by a permit that is good for little."""

from __future__ import annotations

import asyncio

import pytest
from kibubu.customers.v1 import customers_pb2
from kibubu.payments.v1 import payments_pb2

from node.service import limits
from tests.service.one_node import PIN, raw
from tests.service.products.customers.counter import DAY_S, NEW_PIN, OWN_PIN, PHONE, AbortedError, Context, Counter


async def test_old_pin_then_the_new_one_judged_then_set(counter: Counter) -> None:
    await counter.join()
    wrong = await counter.call("CheckPin", pin="9753")
    assert (wrong.status_name, wrong.tries_left, wrong.permit) == ("pin_wrong", 2, "")
    for _ in range(2):  # the second time as a gateway repeats it
        proof = await counter.call("CheckPin", pin=OWN_PIN, request_id=raw(1))
        for only in (True, False):
            said = [await counter.set_pin(proof, pin, validate_only=only) for pin in ("123", "1234", "1990", OWN_PIN)]
            assert said == ["pin_malformed", "new_pin_too_easy", "new_pin_too_easy", "new_pin_is_the_old_one"]
        assert await counter.set_pin(proof, request_id=raw(2)) == "ok"
    assert [await counter.try_pin(pin) for pin in (OWN_PIN, NEW_PIN)] == ["pin_wrong", "ok"]


async def test_the_change_in_one_call_refuses_the_year_of_birth_too(counter: Counter) -> None:
    await counter.join()
    for pin, status in (("9753", "pin_wrong"), (OWN_PIN, "new_pin_too_easy")):
        request = payments_pb2.ChangePinRequest(**counter.fields(pin=pin, new_pin="1990"))
        assert (await counter.payments.ChangePin(request, Context())).status_name == status


async def test_a_temporary_pin_of_a_dormant_account_is_changed(counter: Counter) -> None:
    await counter.join()
    await counter.update(reset_pin=PIN)
    counter.wait(731 * DAY_S)
    airtime = {"kind": payments_pb2.PAYMENT_KIND_BUY_AIRTIME, "payer_msisdn": PHONE}
    assert counter.standing().pin_state == customers_pb2.PIN_STATE_TEMPORARY
    assert counter.leader.quote(**airtime).status_name == "payer_dormant"
    assert await counter.set_pin(await counter.call("CheckPin", pin=PIN)) == "ok"
    assert (await counter.try_pin(NEW_PIN), counter.leader.quote(**airtime).status_name) == ("ok", "ok")


async def test_a_permit_is_for_one_phone_one_pin_and_a_while(counter: Counter) -> None:
    await counter.join()
    proof = await counter.call("CheckPin", pin=OWN_PIN)
    assert await counter.set_pin(proof, msisdn=counter.agent.phone) == "permit_not_valid"
    for text in ("", "é", "03" + proof.permit[2:], proof.permit[:-2], proof.permit + "00"):
        assert await counter.set_pin(customers_pb2.CustomerResponse(permit=text), "1990") == "permit_not_valid"
    counter.wait(limits.PERMIT_S)
    assert [await counter.set_pin(proof) for _ in range(2)] == ["ok", "permit_not_valid"]
    await counter.update(set_pin=OWN_PIN)
    assert await counter.set_pin(proof) == "permit_not_valid"
    late = await counter.call("CheckPin", pin=OWN_PIN)
    counter.wait(limits.PERMIT_S + 1)
    assert await counter.set_pin(late) == "permit_not_valid"


async def test_the_id_of_a_right_pin_is_no_way_to_guess_it(counter: Counter) -> None:
    await counter.join()
    pins = (OWN_PIN, "1357", "1358", "1359", "1350", OWN_PIN)
    answers = [await counter.call("CheckPin", pin=pin, request_id=raw(1)) for pin in pins]
    assert [bool(one.permit) for one in answers] == [True] + [False] * 5
    assert answers[-1] == answers[-2]


async def test_a_new_pin_does_not_overtake_a_block(counter: Counter) -> None:
    await counter.join()
    proof = await counter.call("CheckPin", pin=OWN_PIN)
    counter.node.immediate = False
    blocking = asyncio.create_task(counter.update(block=True))
    await counter.node.until_waiting()
    with pytest.raises(AbortedError, match="RESOURCE_EXHAUSTED"):
        await counter.set_pin(proof)
    counter.node.apply_next()
    await blocking
    assert await counter.set_pin(proof) == "permit_not_valid"
