"""A gateway repeats requests, and customers repeat inputs, on the real ledger."""

from __future__ import annotations

import pytest

from node.ledger.columns import Column
from tests.service.leader import Leader
from tests.service.one_node import PIN
from tests.ussd_edge.edge import SharedStore, running_edge
from tests.ussd_edge.streets import FARE
from tests.ussd_edge.wires import WIRES, AfricasTalking, Airtel, Arkesel, Hubtel, Nalo, Safaricom, replay
from ussd_edge.app import GatewaySettings
from ussd_edge.menu import texts
from ussd_edge.septets import length
from ussd_edge.store import EmbeddedStore

HINT = "Same again? Start with 0.\n"
PAUSE = f"{texts.COUNTED_ONCE}\n99 Continue"
JOURNEYS = {
    f"5 1357 {PIN}": "Your balance is",
    f"2 123456 1500 1357 {PIN}": "Paid KES 1,500.00",
    f"3 888880 471 471 {PIN}": "Paid KES 471.00",
    f"1 0712000002 20 {PIN}": "Sent KES 20.00 to Otieno",
    f"1 1 30 0 0 1 {PIN} {PIN}": "Sent KES 2,468.00 to Otieno",
    f"6 0 9 5 {PIN} 7391 7391": "Your PIN has been changed.",
}


async def keys(streets, edge, phone, inputs):
    """Type exactly these inputs at a person's pace, and return the last screen."""
    for text in inputs.split():
        streets.pass_s(3)
        shown = await phone.send(edge, phone.typed(text))
    return shown


@pytest.mark.parametrize(
    "inputs",
    ["1 1 500", "1 1 2", "1 1 2 1", "3 888880 500 500", "3 888880 500 500 1", "3 888880 A7 0 0 888880 471 50",
     "1 0712000002 50 0 0 1 500", "1 1 0 2 123456 50", "6 6 2 1 1 50"],
)  # fmt: skip
async def test_keys_typed_from_memory_pay_nothing_after_one_was_ignored(streets, inputs):
    await streets.town.leader.pay(1)
    async with streets.edge(SharedStore()) as edge:
        await Nalo(session="earlier").journey(edge, "1", "0712000003", "20", PIN)
        phone, balance = Nalo(), streets.balance("wanjiku")
        await phone.dial(edge)
        shown = await keys(streets, edge, phone, f"{inputs} {PIN} {PIN}")
    assert streets.balance("wanjiku") == balance
    assert shown.text == PAUSE


async def test_a_paused_session_continues_where_the_input_was_ignored(streets):
    await streets.town.leader.pay(1)
    async with streets.edge() as edge:
        phone = Arkesel()
        await phone.dial(edge)
        assert (await keys(streets, edge, phone, "1 1")).exact.startswith(HINT)
        assert "\n1 Otieno" in (await keys(streets, edge, phone, "70 99")).exact
        assert (await keys(streets, edge, phone, f"1 70 {PIN}")).text.startswith("Sent KES 70.00 to Otieno")


@pytest.mark.parametrize("wire", WIRES, ids=lambda wire: wire.__name__)
async def test_every_request_sent_three_times_has_the_effect_of_one(wire, streets):
    async with streets.edge(SharedStore()) as edge:
        for number, (inputs, ending) in enumerate(JOURNEYS.items()):
            phone = wire(session=f"s{number}")
            for text in (None, *inputs.split()):
                streets.pass_s(3)
                shown = await (phone.type(edge, text) if text else phone.dial(edge))
                if shown.text == PAUSE:
                    assert "0" in inputs.split()  # without Back, these journeys are never interrupted
                    shown = await keys(streets, edge, phone, f"99 {text}")
                    phone.last = text
                balance = streets.balance("wanjiku")
                for seconds in (2, 16):
                    streets.pass_s(seconds)
                    again = await replay(phone, edge, phone.sent[-1])
                    if wire is Safaricom and seconds > 15 and shown.text.startswith(("Paid", "Sent")):
                        assert again.text == texts.LOST  # It may be a new dial.
                        continue
                    assert again.text.removeprefix(HINT).split("\n0 Back")[0] == shown.text.split("\n0 Back")[0], inputs
                assert streets.balance("wanjiku") == balance
                assert streets.town.node.store.columns[streets.town.people["wanjiku"], Column.PIN_TRIES] <= 1
            assert shown.text.startswith(ending)


async def test_the_screen_shows_how_to_enter_the_same_again(streets):
    await streets.town.leader.pay(1)
    async with streets.edge() as edge:
        for number, (inputs, expected) in enumerate((
            ("1", "\n01 Otieno"), ("9 98", "\n098"),("2 123456 0", "\n000 Back"), ("3 888880 50 50", HINT),
            (f"9 5 {PIN} 7391", "Type 0 before the PIN."), ("3 888880 0888880 50", " 0888880"),
            (f"9 5 {PIN} 7319 7391 07391", "Enter new PIN again\n0 Back"),
        )):  # fmt: skip
            phone = Nalo(session=f"s{number}")
            await phone.dial(edge)
            shown = await keys(streets, edge, phone, inputs)
            assert expected in shown.exact
            assert length(shown.exact) <= 120


async def test_a_repeated_pin_does_not_accept_a_new_price(node, tmp_path):
    async with running_edge(tmp_path, node) as (_, edge):
        phone = Arkesel()
        await phone.journey(edge, *FARE)
        node.fee_minor += 100
        shown = await phone.type(edge, PIN)
        assert await replay(phone, edge, phone.sent[-1]) == shown
        assert ("Type 0 before the PIN." in shown.exact, node.paid) == (True, [])
        assert (await phone.type(edge, f"0{PIN}")).text.startswith("Paid")


async def test_a_gateway_that_never_repeats_takes_the_same_key_twice(streets):
    await streets.town.leader.pay(1)
    async with streets.edge(gateways={"arkesel": GatewaySettings(repeats_requests=False)}) as edge:
        phone = Arkesel()
        assert "\n1 Otieno" in (await phone.journey(edge, "1")).exact
        assert "Enter amount" in (await replay(phone, edge, phone.sent[-1])).text


async def test_copies_that_arrive_after_a_later_input_are_neither_values_nor_pins(streets):
    async with streets.edge(SharedStore()) as edge:
        phone, sent = Arkesel(), []
        await phone.dial(edge)
        for text in ("2", "123456", "1500", "1357", "1358", PIN):
            shown = await keys(streets, edge, phone, text)
            sent.append(phone.sent[-1])
            for call in sent:
                if (await replay(phone, edge, call)).text == PAUSE:
                    await keys(streets, edge, phone, "99")
        assert shown.text.startswith("Paid KES 1,500.00")
        await replay(phone, edge, sent[2])
        assert (await Arkesel(session="next").dial(edge)).text.startswith("Last payment")


@pytest.mark.parametrize("store", [EmbeddedStore, SharedStore])
@pytest.mark.parametrize("wire", [AfricasTalking, Safaricom, Hubtel])
async def test_a_late_copy_does_not_make_a_paid_session_unfinished(streets, wire, store):
    async with streets.edge(store()) as edge:
        phone = wire()
        await phone.dial(edge)
        await keys(streets, edge, phone, " ".join([*FARE, PIN]))
        for number, call in enumerate(phone.sent[2:-1]):
            streets.pass_s(3)
            await replay(phone, edge, call)
            assert (await wire(session=f"next{number}").dial(edge)).text.startswith("Last payment")
        later = wire(session="later")
        await later.dial(edge)
        await keys(streets, edge, later, " ".join(FARE[:2]))
        assert (await wire(session="last").dial(edge)).text.startswith("Not finished: Pay till.")
    assert streets.fares == 1


async def test_a_wrong_pin_counts_once_although_a_copy_of_the_dial_precedes_its_retry(streets):
    async with streets.edge() as edge:
        phone = Arkesel()
        await phone.dial(edge)
        await keys(streets, edge, phone, " ".join([*FARE, "1357"]))
        await replay(phone, edge, phone.sent[0])
        streets.pass_s(2)
        assert "2 tries left" in (await replay(phone, edge, phone.sent[-1])).text


async def test_airtels_dial_through_code_is_no_input_of_an_abandoned_session_with_its_number(streets):
    async with streets.edge() as edge:
        await Airtel().journey(edge, *FARE)
        streets.pass_s(16)
        assert (await Airtel().dial(edge, "2*123456*70")).text.startswith("Pay KES 70.00")


async def test_a_late_copy_does_not_hide_a_send_that_can_be_stopped(streets):
    streets.town.lead(Leader(streets.town.node, stop_s=30))
    async with streets.edge(SharedStore()) as edge:
        phone = AfricasTalking()
        await phone.journey(edge, "1", "0712000002", "500", PIN)
        await replay(phone, edge, phone.sent[2])
        assert "99 Stop" in (await AfricasTalking(session="next").dial(edge)).text


async def test_an_earlier_result_does_not_hide_another_send_with_the_same_session_number(streets):
    streets.town.lead(Leader(streets.town.node, stop_s=30))
    async with streets.edge(SharedStore()) as edge:
        await Safaricom().journey(edge, "1", "0712000002", "500", PIN, "99")
        streets.pass_s(60)
        await (again := Safaricom()).dial(edge, "1")
        await keys(streets, edge, again, f"0712000003 500 {PIN}")
        assert "goes to Achieng" in (await Safaricom(session="next").dial(edge)).text
