"""Who is registered, into which tier, and what the others hear."""

from __future__ import annotations

from datetime import date
from typing import Any

import pytest
from kibubu.payments.v1 import payments_pb2

from cluster.setup.demo import TIERS_FILE
from kibubu_client.country_clock import clock_of
from node.ledger.columns import AccountFlag, AccountKind
from node.service import limits
from tests.service.one_node import PIN, raw
from tests.service.products.customers.counter import DAY_S, NEW_PIN, OTHER_PHONE, PHONE, Counter
from tests.service.town import UGX


@pytest.mark.parametrize(("fields", "tier"), [({}, 1), ({"id_kind": "passport"}, 2), ({"agent_msisdn": ""}, 2)])
async def test_the_tier_is_by_what_was_shown(counter: Counter, fields: dict[str, Any], tier: int) -> None:
    account = await counter.join(language="sw", **fields)
    kept = await counter.registration()
    assert (kept.tier, kept.photo_is_missing, kept.identity.birth_date) == (tier, True, "1990-12-31")
    assert counter.leader.view.parties.language_of(account) == "sw"
    quote = counter.leader.quote(
        payer_msisdn=PHONE, kind=payments_pb2.PAYMENT_KIND_CASH_OUT, payee=counter.agent.number, amount_minor=600_000
    )
    assert quote.status_name == ("ok" if tier == 1 else "amount_over_tier_maximum")


async def test_an_agent_gets_no_permit_and_who_registers_alone_does(counter: Counter) -> None:
    assert not (await counter.register()).permit
    assert await counter.set_pin(await counter.register(agent_msisdn="")) == "ok"
    assert await counter.try_pin(NEW_PIN) == "ok"


async def test_each_wrong_field_has_its_answer_and_changes_nothing(counter: Counter) -> None:
    (customer,) = counter.town.parties([AccountKind.CUSTOMER])
    cases: list[tuple[dict[str, Any], str]] = [
        ({"currency": "UGX"}, "registration_not_offered"),
        ({"currency": "\0" * 600}, "registration_not_offered"),
        ({"agent_msisdn": customer.phone}, "payer_is_no_agent"),
        ({"agent_msisdn": "nobody"}, "payer_is_no_agent"),
        ({"msisdn": "0722"}, "number_malformed"),
        ({"msisdn": "+256772000001"}, "number_malformed"),
        ({"msisdn": "0" + customer.phone[3:]}, "number_has_account"),
        ({"name": "Zawadi"}, "name_malformed"),
        ({"id_kind": "voter_card"}, "id_kind_not_taken"),
        ({"id_number": "00000000"}, "id_number_malformed"),
        ({"born": "30021990"}, "birth_date_malformed"),
        ({"born": "01012015"}, "too_young"),
        ({"language": "Swahili"}, "language_malformed"),
    ]
    for fields, status in cases:
        for validate_only in (True, False):
            assert (await counter.register(validate_only=validate_only, **fields)).status_name == status
    assert (await counter.register("", "", validate_only=True)).status_name == "ok"
    assert (await counter.register("", "")).status_name == "id_number_malformed"
    assert counter.node.proposed == 0


async def test_one_comes_of_age_at_the_countrys_midnight(counter: Counter) -> None:
    counter.leader.now_ns = clock_of("KES").start_ns(date(2027, 3, 1)) - 1
    early = await counter.register(born="01032009")
    assert (early.status_name, early.age_years_min) == ("too_young", 18)
    counter.leader.now_ns += 1
    assert (await counter.register(born="01032009")).status_name == "ok"


async def test_the_agents_wrong_pins_count_once_each(counter: Counter) -> None:
    answers = [
        await counter.register(agent_pin=pin, request_id=raw(1)) for pin in ("1357", "1357", "1358", "1359", PIN)
    ]
    assert [one.tries_left for one in answers[:3]] == [2, 2, 1]
    assert [one.status_name for one in answers[3:]] == ["pin_wrong_and_now_locked", "pin_locked"]
    assert not counter.standing().pin_state


async def test_an_id_has_one_open_account_however_it_is_written(counter: Counter) -> None:
    await counter.join()
    for agent in (counter.agent.phone, ""):
        again = await counter.register("023-456 789", msisdn=OTHER_PHONE, agent_msisdn=agent)
        assert again.status_name == "id_used_before"
    await counter.update(change_flags={"add": AccountFlag.CLOSED})
    assert await counter.join(msisdn=OTHER_PHONE)


async def test_typing_somebodys_id_does_not_keep_its_owner_out(counter: Counter) -> None:
    await counter.join(agent_msisdn="")
    assert (await counter.register(msisdn=OTHER_PHONE, agent_msisdn="")).status_name == "id_used_before"
    assert await counter.join(msisdn=OTHER_PHONE)


async def test_a_numbers_new_holder_gets_nothing_of_the_old_one(counter: Counter) -> None:
    old = await counter.join()
    counter.town.fund([(old, 70_000)])
    counter.wait(731 * DAY_S)
    assert (await counter.register("55556666")).status_name == "number_had_another_holder"
    await counter.update(remove_handle={"key": "msisdn", "value": PHONE})
    assert (await counter.show_id()).status_name == "payer_not_found"
    new = await counter.join("55556666", name="Baraka Otieno")
    assert (counter.town.balance(old), counter.town.balance(new)) == (70_000, 0)
    assert (await counter.show_id()).status_name == "id_number_wrong"


async def test_an_agents_day_has_a_maximum_and_asking_for_used_ids_counts(counter: Counter) -> None:
    counter.change_settings(b"day_max = 50", b"day_max = 2")
    await counter.join()
    assert (await counter.register(msisdn=OTHER_PHONE)).status_name == "id_used_before"
    counter.elect()
    assert (await counter.register(msisdn=OTHER_PHONE)).status_name == "too_many_registrations"
    counter.wait(DAY_S)
    assert await counter.join("55556666", OTHER_PHONE)


async def test_registering_alone_has_a_maximum_for_a_phone_and_for_all(counter: Counter) -> None:
    most = limits.PHONE_REGISTRATIONS_DAY_MAX
    counter.change_settings(b"day_max = 1000", b"day_max = %d" % (most + 1))
    phones = [PHONE] * (most + 1) + [OTHER_PHONE] * 2
    said = [(await counter.register(msisdn=phone, agent_msisdn="")).status_name for phone in phones]
    assert said == ["ok"] * most + ["too_many_registrations", "ok", "too_many_registrations"]


async def test_registering_alone_is_off_unless_set(counter: Counter) -> None:
    assert list(counter.standing().id_kinds) == ["national_id", "passport"]
    begun = await counter.register(msisdn=OTHER_PHONE, agent_msisdn="")
    counter.change_settings(b"self_registration_tier = 2", b"")
    assert (counter.standing().may_register, counter.standing(counter.agent.phone).may_register) == (False, True)
    assert (await counter.register(agent_msisdn="")).status_name == "registration_not_offered"
    assert await counter.set_pin(begun, msisdn=OTHER_PHONE) == "registration_not_offered"


async def test_in_uganda_a_national_number_is_ugandan_and_ids_are_its_own(counter: Counter) -> None:
    await counter.join()
    tier = b'[[tier]]\nnumber = 30\nname = "Uganda"\ncurrency = "UGX"\nutc_offset_minutes = 180\n'
    counter.town.document("tiers", "tiers", TIERS_FILE.read_bytes() + tier)
    counter.town.document("customers", "UGX", b'currency = "UGX"\ntier_by_id.national_id = 30')
    (agent,) = counter.town.parties([AccountKind.AGENT], UGX)
    phone = {"msisdn": "0772123456", "currency": "UGX"}
    await counter.register(agent_msisdn=agent.phone, **phone)
    assert await counter.set_pin(await counter.show_id(**phone), **phone) == "ok"
    assert counter.store.account_by_handle(UGX, "msisdn", "256772123456")
