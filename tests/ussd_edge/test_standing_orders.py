"""Standing orders from the phone, on the real ledger."""

from __future__ import annotations

import pytest
from kibubu.raft.v1 import raft_pb2

from tests.service.one_node import PIN
from tests.service.products.standing_orders.customer import KEY, SETTINGS
from tests.ussd_edge.streets import Streets
from tests.ussd_edge.test_rails import texts_of, typed
from tests.ussd_edge.wires import AfricasTalking, Arkesel, Wire
from ussd_edge.menu.texts import LANGUAGES

MENU = ("21", "3")
RENT = (*MENU, "1", "0712000002", "500", "3", "31")


@pytest.fixture(autouse=True)
async def _offered(streets: Streets) -> None:
    streets.town.connect_partner()
    put = raft_pb2.PutDocument(kind="standing_orders", key=KEY, body=SETTINGS, author="amina")
    streets.town.node.command(put_document=put)


@pytest.mark.parametrize("wire", [AfricasTalking, Arkesel])
async def test_an_order_is_created_paused_resumed_and_cancelled(streets: Streets, wire: type[Wire]) -> None:
    async with streets.edge() as edge:
        phone = wire()
        text = (await typed(streets, edge, phone, *RENT)).text
        assert "Pay Otieno 0712000002 KES 500.00, fee KES 7.00. Monthly from 30/11/2026. Usually on day 31." in text
        assert "Wrong PIN" in (await typed(streets, edge, phone, "1111", dials=False)).text
        assert "101 is active" in (await typed(streets, edge, phone, PIN, dials=False)).text
        for at, (inputs, expected) in enumerate((
            (("6", "101", "1"), "101 is paused"), (("5",), "101: Otieno 500.00 (paused)"),
            (("5", "101", PIN), "101 is active"), (("7", "101", "1"), "101 is cancelled"), (("7",), "no such"),
            (("2", "999999", "50", "1", "5"), "not found"), (("4",), "not available"),
            (("2", "123456", "50", "1", "32"), "from 1 to 31"),
        )):  # fmt: skip
            assert expected in (await typed(streets, edge, wire(session=f"next{at}"), *MENU, *inputs)).text
    assert sum("Standing order 101" in text for text in texts_of(streets, shards=3)) == 4


@pytest.mark.parametrize("wire", [AfricasTalking, Arkesel])
async def test_a_wrong_choice_is_asked_for_again(streets: Streets, wire: type[Wire]) -> None:
    async with streets.edge() as edge:
        unknown_payee, too_much = ("0712000099", "500", "3", "31"), ("0712000002", "9999999", "3", "31")
        shown = await typed(streets, edge, wire(), *MENU, "1", *unknown_payee, *too_much, *RENT[-3:], PIN)
        assert "101 is active" in shown.text
        phone = wire(session="next")
        assert "from the list.\n101: Otieno" in (await typed(streets, edge, phone, *MENU, "7", "102")).text
        shown = await typed(streets, edge, phone, "101", "1", dials=False)
        assert "101 is cancelled" in shown.text
        assert await phone.send(edge, phone.sent[-1]) == shown


async def test_screens_without_a_pin_hide_the_digits_that_a_challenge_asks_for(streets: Streets) -> None:
    async with streets.edge() as edge:
        await typed(streets, edge, AfricasTalking(), *RENT, PIN)
        for at, inputs in enumerate((("6", "101"), ("7", "101"), ("6", "101", "1"), ("5", "101"))):
            text = (await typed(streets, edge, AfricasTalking(session=f"next{at}"), *MENU, *inputs)).text
            assert "Otieno 0712000*** KES" in text or "101 is paused" in text


async def test_the_pin_does_not_approve_a_first_day_that_was_not_shown(streets: Streets) -> None:
    leader = streets.town.leader
    leader.now_ns += (86_400 - (leader.now_ns // 10**9 + 3 * 3_600) % 86_400 - 23) * 10**9
    async with streets.edge() as edge:
        phone = AfricasTalking()
        assert "from 25/11/2026" in (await typed(streets, edge, phone, *RENT[:-1], "25")).text
        assert "changed" in (await typed(streets, edge, phone, PIN, dials=False)).text
    assert texts_of(streets) == []


@pytest.mark.parametrize("language", LANGUAGES)
async def test_the_confirmation_fits_one_screen(streets: Streets, language: str) -> None:
    async with streets.edge(default_language=language) as edge:
        text = (await typed(streets, edge, AfricasTalking(), *MENU, "3", "888880", "flat-7", "5000", "2", "5")).text
    assert ("(flat-7)" in text, "\n98 " in text) == (True, False), text
