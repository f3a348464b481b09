"""What providers send beside a dial and an input: other beginnings, questions, endings."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import httpx
import pytest
from prometheus_client import CollectorRegistry

from tests.ussd_edge.edge import PAYER, PIN, Node, running_edge
from tests.ussd_edge.wires import CODE, WIRES, Hubtel, Infobip, Korba, Mtn, Nalo
from ussd_edge.app import GatewaySettings
from ussd_edge.gateways.fields import tail_of_either


@pytest.fixture
async def edge(node: Node, tmp_path: Path, registry: CollectorRegistry) -> AsyncIterator[httpx.AsyncClient]:
    async with running_edge(tmp_path, node, registry=registry) as (_, client):
        yield client


async def test_infobip_is_told_whether_a_session_is_active(edge: httpx.AsyncClient) -> None:
    async def active() -> list[bool]:
        return [(await edge.get(f"/ussd/infobip/session/{one}/status")).json()["sessionActive"] for one in "ab"]

    pays, hangs_up = Infobip(session="a"), Infobip(session="b", msisdn="254712000003")
    assert await active() == [False, False]
    await pays.journey(edge, "1", "0712000002", "500")
    await hangs_up.dial(edge)
    assert (await edge.get("/ussd/infobip/session/b/end")).status_code == 404
    assert await active() == [True, True]
    await edge.put("/ussd/infobip/session/b/end", json={"exitCode": 600, "reason": "user abort"})
    assert await active() == [True, False]
    assert (await pays.type(edge, PIN)).text.startswith("Sent")
    assert await active() == [False, False]


@pytest.mark.parametrize(
    ("text", "code", "tail"),
    [
        ("", "", ()), (CODE, "384", ()), ("*384*100*1*2#", CODE, ("1", "2")), (CODE, "*384*100*1*2#", ("1", "2")),
        ("", "*384*100*1*2#", ("1", "2")), ("1*2#", CODE, ("1", "2")), ("1*2", "*384*100*1*2#", ("1", "2")),
        ("*999#", CODE, None), ("1", "*999#", None), ("", "*999#", None), ("1", "", None),
    ],
)  # fmt: skip
def test_what_was_dialled_is_found_in_either_field(text: str, code: str, tail: tuple[str, ...] | None) -> None:
    assert tail_of_either(text, code, CODE) == tail


async def test_the_first_screen_honours_a_dial_in_the_codes_field(edge: httpx.AsyncClient) -> None:
    for wire, text, code in ((Infobip(), "text", "shortCode"), (Mtn(), "ussdString", "serviceCode")):
        method, path, content = wire.begin()
        fields = content["json"] | {text: CODE, code: "*384*100*1*0712000002*500#"}
        assert "Send KES 500.00" in (await edge.request(method, path, json=fields)).text


@pytest.mark.parametrize(("kind", "message"), [("Query", "kibubu"), ("Favorite", None)])
async def test_hubtels_shortcuts_open_the_menu(edge: httpx.AsyncClient, kind: str, message: str | None) -> None:
    phone = Hubtel()
    method, path, content = phone.begin()
    shown = await phone.send(edge, (method, path, {"json": content["json"] | {"Type": kind, "Message": message}}))
    assert shown == await Hubtel(session="s2").dial(edge)
    assert "Enter phone number" in (await phone.type(edge, "1")).text


async def test_operations_that_end_a_session(edge: httpx.AsyncClient, registry: CollectorRegistry) -> None:
    for name, field, first in (("korba", "ussdServiceOp", 29), ("smpp", "op", 32)):
        fields = {"sessionID": "s1", "msisdn": PAYER, "text": "", "code": "", "ussdString": ""}
        answers = [await edge.post(f"/ussd/{name}", json=fields | {field: op}) for op in (first - 1, first, 129)]
        assert [answer.status_code for answer in answers] == [400, 200, 200]
        assert registry.get_sample_value("kibubu_ussd_sessions_ended_total", {"gateway": name, "ending": "abort"}) == 2


async def test_korbas_29_is_an_operation_and_no_count_of_steps(edge: httpx.AsyncClient) -> None:
    assert (await Korba().journey(edge, *["1", "0"] * 14, "1", "0712000002", "500", PIN)).text.startswith("Sent")


async def test_a_caller_is_the_same_however_the_number_is_written(edge: httpx.AsyncClient, node: Node) -> None:
    wires = [wire for wire in WIRES if wire.name != "africastalking"]  # which always writes a plus
    for wire in wires:
        phone = wire(msisdn="0712000001")
        await phone.dial(edge)
        for phone.msisdn, text in (
            ("712000001", "1"),
            ("+254 712 000001", "0712000002"),
            (PAYER, "500"),
            (f"00{PAYER}", PIN),
        ):
            await phone.type(edge, text)
    assert [payment.payer_msisdn for payment in node.paid] == [PAYER] * len(wires)


async def test_the_setting_replaces_the_providers_size(edge: httpx.AsyncClient, node: Node, tmp_path: Path) -> None:
    small, large = await Nalo().dial(edge), await Hubtel().dial(edge)
    assert len(small.text) <= 120 < len(large.text)
    swapped = {"nalo": GatewaySettings(screen_septets_max=182), "hubtel": GatewaySettings(screen_septets_max=120)}
    async with running_edge(tmp_path, node, gateways=swapped) as (_, other):
        assert (await Nalo().dial(other), await Hubtel().dial(other)) == (large, small)
