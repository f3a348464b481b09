"""Inputs are read anew at each step while the ledger changes: a key of a list and a correction mean what their screen
showed, on every edge and at every retry, or nothing is paid."""

from __future__ import annotations

import re
from typing import Any

import pytest
from kibubu.raft.v1 import raft_pb2

from kibubu_client import InvalidRequestError
from tests.service.one_node import PIN
from tests.ussd_edge.edge import SharedStore
from tests.ussd_edge.phone import home
from tests.ussd_edge.streets import Streets
from tests.ussd_edge.test_steps import Down
from tests.ussd_edge.town import DirectReads
from tests.ussd_edge.wires import AfricasTalking, Arkesel, Hubtel, Shown, replay
from ussd_edge.menu import texts
from ussd_edge.menu.layouts import RELEASED
from ussd_edge.sessions import Sealer
from ussd_edge.store import EmbeddedStore

OTIENO, ACHIENG, NOBODY = "0712000002", "0712000003", "0712000099"
LOST = Shown(texts.LOST, ends=True)
some_wires = pytest.mark.parametrize("wire", [AfricasTalking, Arkesel, Hubtel], ids=lambda wire: wire.__name__)


@some_wires
@pytest.mark.parametrize(("item", "rest"), [("1", ("1", "100")), ("13", ("1",))], ids=["payee", "pay again"])
async def test_a_key_means_who_stood_there(wire: Any, item: str, rest: tuple[str, ...], streets: Streets) -> None:
    store = EmbeddedStore()
    async with streets.edge(store) as edge, streets.edge(store) as other:
        await wire(session="a").journey(edge, "1", OTIENO, "100", PIN)
        streets.pass_s(900)
        phone = wire(session="b")
        assert "Otieno" in (await phone.journey(edge, item)).text
        await wire(session="c").journey(edge, "1", ACHIENG, "70", PIN)  # by now she is the first
        for text in (*rest, PIN):
            shown = await phone.type(other, text)
        assert shown.text.startswith("Sent KES 100.00 to Otieno.")
        assert await replay(phone, edge, phone.sent[-1]) == shown
    assert (streets.balance("otieno"), streets.balance("achieng")) == (1_020_000, 1_007_000)


@some_wires
async def test_a_correction_stays_one_when_the_refusal_no_longer_holds(wire: Any, streets: Streets) -> None:
    async with streets.edge() as edge:
        phone = wire()
        await phone.journey(edge, "1", NOBODY, "500")
        streets.town.people["new"] = streets.town.node.account("msisdn", "254712000099")
        await phone.type(edge, OTIENO)
        assert (await phone.type(edge, PIN)).text.startswith("Sent KES 500.00 to Otieno.")
    assert streets.balance("new") == 0


@pytest.mark.parametrize(
    "inputs",
    [("1", "1", "100"), ("13", "1", "1"), ("9", "2", "1"), ("1", "+256772000001", "100")],
    ids=" ".join,
)
async def test_an_edge_that_knows_nothing_of_the_screens_pays_nothing(
    inputs: tuple[str, ...], streets: Streets
) -> None:
    async with streets.edge() as edge, streets.edge() as stranger:
        await AfricasTalking(session="a").journey(edge, "1", ACHIENG, "70", PIN)
        phone = AfricasTalking(session="b")
        assert texts.PIN in (await phone.journey(edge, *inputs)).text
        before = streets.balance("wanjiku"), streets.balance("achieng")
        assert await phone.type(stranger, PIN) == LOST
        assert (streets.balance("wanjiku"), streets.balance("achieng")) == before
        await replay(phone, edge, phone.sent[-1])
        assert (streets.balance("wanjiku"), streets.balance("achieng")) != before
        assert await replay(phone, stranger, phone.sent[-1]) == LOST  # and never "nothing was paid"


async def test_without_a_store_no_key_is_offered_and_typing_it_all_still_pays(streets: Streets) -> None:
    async with streets.edge(Down()) as edge:
        paid = await AfricasTalking(session="a").journey(edge, "1", OTIENO, "90", "0", "70", "1357", PIN)
        assert paid.text.startswith("Sent KES 70.00")
        assert (await AfricasTalking(session="b").journey(edge, "1")).text.startswith(texts.NUMBER)
        assert (await AfricasTalking(session="c").journey(edge, "1", OTIENO, "999999", "1000", PIN)).ends
    assert streets.balance("otieno") == 1_107_000


async def test_of_two_sessions_with_the_same_payment_the_second_is_asked(streets: Streets) -> None:
    async with streets.edge() as edge:
        first, second = AfricasTalking(session="a"), AfricasTalking(session="b")
        for phone in (first, second):
            await phone.journey(edge, "1", OTIENO, "100")
        await first.type(edge, PIN)
        assert "Send again?" in (await second.type(edge, PIN)).text
        await replay(second, edge, second.sent[-1])
        assert streets.balance("otieno") == 1_010_000
        third = AfricasTalking(session="c")
        assert "Send again?" in (await third.journey(edge, "1", OTIENO, "100")).text
        streets.pass_s(3)
        for phone in (second, third):
            await phone.type(edge, "1")
        assert (await second.type(edge, PIN)).ends
        assert "Send again?" in (await third.type(edge, PIN)).text  # it had been told of the first one only
    assert streets.balance("otieno") == 1_020_000


async def test_a_whole_path_in_one_request_pays_the_same_again_without_the_yes(streets: Streets) -> None:
    async with streets.edge() as edge:
        for session in "ab":
            assert (await AfricasTalking(session=session).dial(edge, f"1*{OTIENO}*100*{PIN}")).ends
    assert streets.balance("otieno") == 1_020_000


async def test_a_number_that_is_not_listed_brings_the_list_again(streets: Streets) -> None:
    async with streets.edge() as edge:
        await AfricasTalking(session="a").journey(edge, "1", OTIENO, "100", PIN)
        phone = AfricasTalking()
        (number,) = re.findall(r"([0-9]{3}): 100.00 Otieno", (await phone.journey(edge, "9", "2", "246")).text)
        assert (await phone.type(edge, number)).text.startswith("KES 100.00 can be recovered from Otieno")


async def test_a_slip_before_the_pin_makes_no_second_request_to_pay(streets: Streets) -> None:
    async with streets.edge() as edge:
        for typed in (PIN, f"246*{PIN}"):
            await AfricasTalking("254711000009").dial(edge, f"11*3*{OTIENO}*100*{typed}")
    assert len((await streets.town.client.waiting("254712000002", "KES")).requests) == 1


async def test_a_yes_does_not_hold_for_the_corrected_amount(streets: Streets) -> None:
    async with streets.edge() as edge:
        for amount in ("100", "6000"):
            await AfricasTalking(session=amount).journey(edge, "1", OTIENO, amount, PIN)
        phone = AfricasTalking()
        assert "Enter amount" in (await phone.journey(edge, "1", OTIENO, "6000", "1", PIN)).text
        assert "Send again?" in (await phone.type(edge, "100")).text


async def test_after_a_refusal_four_odd_digits_are_an_amount_only_with_a_zero_before_them(streets: Streets) -> None:
    async with streets.edge() as edge:
        phone = AfricasTalking()
        assert texts.MAY_BE_THE_PIN in (await phone.journey(edge, "1", OTIENO, "999999", "1357")).text
        assert (await phone.type(edge, "01357")).text.startswith("Send KES 1,357.00")


@some_wires
async def test_no_pin_is_sealed_and_nobody_else_goes_on_to_choose_one(
    wire: Any, streets: Streets, monkeypatch: pytest.MonkeyPatch
) -> None:
    sealed, seal = [], Sealer.seal_plain
    monkeypatch.setattr(Sealer, "seal_plain", lambda *args: sealed.append(str(args[1])) or seal(*args))
    streets.town.give_temporary_pin("wanjiku")
    async with streets.edge(SharedStore()) as edge:
        phone = wire(session="a")
        await phone.dial(edge)
        for text in (PIN, "1", PIN, OTIENO, "100", PIN, "7391"):
            streets.pass_s(3)
            shown = await phone.type(edge, text)
        assert shown.text.startswith("Enter new PIN again")
        assert (await wire(session="b").dial(edge)).text.startswith("Nothing was paid.\nKibubu")
    kept = set(re.findall(r"\w+", " ".join(sealed)))
    assert (OTIENO in kept, kept & {PIN, "7391"}) == (True, set())


async def test_a_dormant_account_is_woken_where_its_holder_stands(streets: Streets) -> None:
    town = streets.town
    town.offer_registration()
    town.node.command(set_tier=raft_pb2.SetTier(account_number=town.people["wanjiku"], tier=1))
    async with streets.edge() as edge:
        await AfricasTalking(session="a").journey(edge, "1", OTIENO, "70", PIN)
        streets.pass_s(3 * 365 * 86_400)
        phone = AfricasTalking(session="b")
        assert "Otieno 0712000002? Fee KES 7.00." in (await phone.journey(edge, "1", OTIENO, "500")).text
        assert "Choose your own PIN now." in (await phone.type(edge, PIN)).text
        for _ in range(3):
            shown = await phone.type(edge, "7391")
        assert shown.text.startswith("Sent KES 500.00")


async def test_paying_a_recent_payee_takes_two_reads_and_one_payment(streets: Streets) -> None:
    async with streets.edge() as edge:
        await Arkesel(session="a").journey(edge, "1", OTIENO, "70", PIN)
        streets.town.client.calls.clear()
        await Arkesel(session="b").journey(edge, "1", "1", "80", PIN)
    assert streets.town.client.calls == ["ScreenRead", "ScreenRead", "MakePayment"]


async def test_a_node_of_an_earlier_release_gives_the_plain_menu(streets: Streets) -> None:
    async def unknown_call(*_: object, **__: object) -> None:
        raise InvalidRequestError("UNIMPLEMENTED")

    for name in ("profile", "habits", "identify", "check_pin"):
        setattr(streets.town.client, name, unknown_call)
    streets.town.client.screen_reads = DirectReads(unknown_call)
    async with streets.edge() as edge:
        assert (await Arkesel(session="a").dial(edge)).text == home("arkesel")
        assert (await Arkesel(session="b").journey(edge, "2", "888880", "70", "123456", PIN)).text.startswith("Paid")
        phone = AfricasTalking(session="c")
        assert "12 digits" in (await phone.journey(edge, "9", "5", PIN)).text
        assert (await phone.type(edge, f"{PIN}73917391")).text == texts.PIN_CHANGED


async def test_an_operator_may_number_the_main_menu_otherwise(streets: Streets) -> None:
    async with streets.edge(layout=RELEASED["withdraw_second"]) as edge:
        first = "1 Send money\n2 Withdraw cash\n3 Buy airtime\n4 Pay till\n5 Pay bill\n6 Check balance\n7 My account"
        assert first in (await Arkesel(session="a").dial(edge)).text
        assert (await Arkesel(session="b").dial(edge, "2*20001*500")).text.startswith("Withdraw KES 500.00")
        assert (await Arkesel(session="c").dial(edge, f"6*{PIN}")).text == texts.PIN_DIALLED
        assert (await Arkesel(session="d").journey(edge, "4", "888880", "50", "1")).text.startswith("Enter account")
        for key in ("7", "9"):  # SMS name the second
            assert (await Arkesel(session=key).dial(edge, key)).text.startswith("My account")


async def test_a_receiver_gives_a_payment_back_from_the_list_without_a_fee(streets: Streets) -> None:
    before = streets.balance("otieno")
    async with streets.edge() as edge:
        await AfricasTalking(session="a").journey(edge, "1", OTIENO, "2000", PIN)
        phone = AfricasTalking(session="b", msisdn="254712000002")
        assert "1 Return 2,000.00 to Wanjiku" in (await phone.journey(edge, "9", "2")).text
        await phone.type(edge, "1")
        assert (await phone.type(edge, PIN)).text.startswith("KES 2,000.00 was returned to Wanjiku.")
    assert streets.balance("otieno") == before


@some_wires
async def test_cash_with_cents_is_asked_for_again(wire: Any, streets: Streets) -> None:
    async with streets.edge() as edge:
        phone = wire()
        assert (await phone.journey(edge, "7", "20001", "50.55")).text.startswith("Cash is paid in whole amounts.")
        await phone.type(edge, "50")
        assert (await phone.type(edge, PIN)).text.startswith("Collect KES 50.00 in cash")


async def test_cash_with_cents_is_not_paid_without_its_screens(streets: Streets) -> None:
    before = streets.balance("agent")
    async with streets.edge() as edge:
        assert (await AfricasTalking().journey(edge, f"7*20001*50.55*{PIN}")).ends
    assert streets.balance("agent") == before
