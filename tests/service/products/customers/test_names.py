"""Names and ID numbers that cannot be registered, and the mark of a name that nobody has checked."""

from __future__ import annotations

import pytest
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountKind
from node.products.customers.rules.registration import NAMES_RELOAD_S, SHOWN_CHARACTERS_MAX, marked_name
from node.service.accounts.customer_settings import settings_from
from node.service.accounts.identity import skeleton
from tests.service.products.customers.counter import AbortedError, Counter
from ussd_edge.menu.words import NAME_SEPTETS_MAX
from ussd_edge.septets import to_gsm
from ussd_edge.sms import limits


async def alone(counter: Counter, name: str) -> str:
    return (await counter.register(name=name, agent_msisdn="", validate_only=True)).status_name


def rename(counter: Counter, account: int, name: str) -> None:
    counter.town.commands([raft_pb2.Command(set_name=raft_pb2.SetName(account_number=account, name=name))])


@pytest.mark.parametrize(
    "name", ["Kibubu Customer Care", "KIBUBU Power", "Ki-bubu Office", "Kíbubu Ofisi", "Klbubu Agent", "Customer  Care"]
)
async def test_nobody_registers_under_a_reserved_name(counter: Counter, name: str) -> None:
    assert await alone(counter, name) == (await counter.register(name=name)).status_name == "name_not_allowed"


@pytest.mark.parametrize("is_on_disk", [False, True])
async def test_a_business_name_needs_an_agent_who_sees_the_id(counter: Counter, is_on_disk: bool) -> None:
    till, paybill = counter.town.parties([AccountKind.TILL, AccountKind.PAYBILL])
    rename(counter, till.account, "Mama Mboga Ltd.")
    rename(counter, paybill.account, "Grace")
    if is_on_disk:
        counter.store.checkpoint(wait=True)
    for name in ("Mama Mboga", "MAMA  mboga Shop", "Ma Ma Mboga"):
        assert await alone(counter, name) == "name_not_allowed"
    assert await alone(counter, "Grace Mboga") == "ok"
    assert (await counter.register(name="Mama Mboga", agent_msisdn="")).status_name == "name_not_allowed"
    assert (await counter.register(name="Mama Mboga")).status_name == "ok"


async def test_new_businesses_are_known_at_once_and_renamed_ones_later(counter: Counter) -> None:
    assert await alone(counter, "Maji Safi") == "ok"
    (till,) = counter.town.parties([AccountKind.TILL])
    rename(counter, till.account, "Maji Safi")
    assert await alone(counter, "Maji Safi") == "name_not_allowed"
    rename(counter, till.account, "Maji Baridi")
    counter.wait(NAMES_RELOAD_S)
    assert [await alone(counter, name) for name in ("Maji Safi", "Maji Baridi")] == ["ok", "name_not_allowed"]


async def test_an_unchecked_name_is_marked_until_the_id_is_recorded(counter: Counter) -> None:
    await counter.set_pin(await counter.register(name="Zawadi Wanjiru Mwangi", agent_msisdn=""))
    assert counter.leader.view.parties.name_of(counter.account()) == "Zawadi Mwangi (no ID)"
    assert (await counter.record_id(counter.account())).status_name == "ok"
    assert counter.leader.view.parties.name_of(counter.account()) == "Zawadi Wanjiru Mwangi"


def test_a_long_name_does_not_push_its_mark_off_the_screen() -> None:
    assert marked_name("Headquarters Refundsdepartment", "(no ID)") == "Headquarters Ref (no ID)"
    assert SHOWN_CHARACTERS_MAX == NAME_SEPTETS_MAX == limits.NAME_SEPTETS_MAX


@pytest.mark.parametrize(
    ("kind", "number"),
    [("national_id", "77777777A"), ("national_id", "ABC1"), ("national_id", "1" * 10), ("passport", "A123")],
)
async def test_an_id_number_must_have_the_form_of_its_kind(counter: Counter, kind: str, number: str) -> None:
    assert (await counter.register(number, id_kind=kind)).status_name == "id_number_malformed"
    account = await counter.join()
    with pytest.raises(AbortedError, match=r"identity\.id_number: must match"):
        await counter.record_id(account, id_kind=kind, id_number=number)


@pytest.mark.parametrize(
    ("line", "field"),
    [
        ('reserved_names = [" "]', "reserved_names"),
        ('unverified_mark = "(nobody has seen it)"', "unverified_mark"),
        ('id_forms = {passport = "["}', "id_forms.passport"),
        ('id_forms = {library_card = "."}', "id_forms.library_card"),
    ],
)
def test_a_bad_setting_is_refused_with_its_field(line: str, field: str) -> None:
    with pytest.raises(ValueError, match=f"^{field}: "):
        settings_from(f'currency = "KES"\n{line}'.encode())


@pytest.mark.parametrize("name", ["Ƙibubu Support", "Kiɓubu Help", "Custømer Care", "K\u0131bubu Help"])
async def test_hooked_and_stroked_letters_do_not_hide_a_reserved_name(counter: Counter, name: str) -> None:
    assert await alone(counter, name) == "name_not_allowed"


def test_letters_that_a_phone_shows_alike_are_compared_alike() -> None:
    shown = {letter: to_gsm(letter) for letter in map(chr, range(0x10000)) if letter.isalpha()}
    assert [letter for letter, text in shown.items() if "?" not in text and skeleton(text) != skeleton(letter)] == []
