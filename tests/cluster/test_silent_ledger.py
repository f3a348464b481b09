"""The ledger falls silent between the PIN and the answer, its processes stopped where they are: every gateway is
answered within its own patience, and what became of each payment is told by SMS, once, and is true."""

from __future__ import annotations

import asyncio
import re
import secrets

import httpx
import pytest

from cluster.bench.meters import decisions
from cluster.setup.demo import DEMO_PIN
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import EDGE, NODE_IDS, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader
from kibubu_shared.admin.nodes.services import start_service
from tests.cluster.phone import Customer, balance_minor, dial_now, wait_for
from tests.cluster.test_sms import texts_to
from tests.ussd_edge.wires import LAST_INPUT, WIRES, Hubtel, Shown, Wire, replay
from ussd_edge.menu import texts

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(300)]

GATEWAY_PATIENCE_S = 10.0  # Africa's Talking waits so long for a connection and 15 s for an answer; the others no less
OPENING_MINOR, AMOUNT, COST_MINOR = 1_000_000, "500", 50_700
PAYEE = "Kamau"
GO_ON = "99"
NOT_KNOWN = "Do NOT pay again now. Dial again, or check your mini statement."
# Of what was never sent, all calls that may be under way being so already, or was sent only to who does not lead.
PAID_NOTHING = "Dial again to see the result or to continue: you pay only once."
ONE_ANSWERS = "the leader and one more"


def phones_of(customer: Customer, wires: tuple[type[Wire], ...]) -> list[Wire]:
    return [wire(msisdn=customer(OPENING_MINOR), session=secrets.token_hex(8)) for wire in wires]


def at_edge(layout: Layout) -> httpx.AsyncClient:
    return httpx.AsyncClient(base_url=f"http://{layout.edge_address}", timeout=GATEWAY_PATIENCE_S)


async def to_the_pin(layout: Layout, phones: list[Wire], payee: str) -> None:
    async with at_edge(layout) as edge:
        for shown in await asyncio.gather(*(phone.journey(edge, "1", payee, AMOUNT) for phone in phones)):
            assert f"Send KES 500.00 to {PAYEE} 0{payee[3:]}? Fee KES 7.00." in shown.text


async def pins(layout: Layout, phones: list[Wire]) -> list[Shown | BaseException]:
    """All at once. httpx ends with an error what is not answered within a gateway's patience."""
    async with at_edge(layout) as edge:
        return await asyncio.gather(*(phone.type(edge, DEMO_PIN) for phone in phones), return_exceptions=True)


async def heard_in_the_end(layout: Layout, phone: Wire) -> Shown:
    """Dialled until it is known what became of the payment; where nothing did, it is gone on with."""
    while True:
        again = type(phone)(msisdn=phone.msisdn, session=secrets.token_hex(8))
        async with at_edge(layout) as edge:
            shown = await again.dial(edge)
            if f"\n{GO_ON} Continue" in shown.text:
                await again.type(edge, GO_ON)
                return await again.type(edge, DEMO_PIN)
        if "We still do not know" not in shown.text:
            return shown
        await asyncio.sleep(1)


def leads(layout: Layout, operator: Caller) -> bool:
    """A node, and the edge knows it."""
    try:
        healthy = httpx.get(f"http://{layout.edge_address}/healthz", timeout=10).status_code == httpx.codes.OK
    except httpx.TransportError:
        return False
    return healthy and find_leader(operator, layout) != ""


def nothing_else_is_told(layout: Layout, customer: Customer, payee: str) -> None:
    """The feed is in order: once a later payment was told, those before it were."""
    last = customer(OPENING_MINOR)
    assert dial_now(layout, last, f"1*{payee}*{AMOUNT}*{DEMO_PIN}", secrets.token_hex(8)).startswith(
        "END Sent KES 500.00"
    )
    wait_for(lambda: texts_to(layout, last))


def assert_told_once_and_true(layout: Layout, operator: Caller, phone: Wire, shown: Shown, payee: str) -> None:
    sent = rf"Sent KES 500\.00 to {PAYEE}\."
    said = rf"{sent} Fee 7\.00\. Balance 9,493\.00\." if shown.ends else rf"Last payment \(\d\d:\d\d\): {sent}"
    found = re.search(rf"{said} ([A-Z0-9]{{10}})(\nKibubu\n|$)", shown.text)
    assert found, shown.text
    told = [text for _, text in texts_to(layout, phone.msisdn)]
    assert len(told) == 1
    assert told[0].startswith(f"{found[1]} Confirmed. Ksh500.00 sent to {PAYEE} 0{payee[3:]} on ")
    assert "New Kibubu balance is Ksh9,493.00. Transaction cost, Ksh7.00." in told[0]
    assert balance_minor(operator, phone.msisdn) == OPENING_MINOR - COST_MINOR


def pay_into_silence(cluster: Layout, operator: Caller, customer: Customer, payee: str, silent: str) -> list[Wire]:
    print("silent:", silent)
    phones = phones_of(customer, WIRES)
    asyncio.run(to_the_pin(cluster, phones, payee))
    leader = find_leader(operator, cluster)
    others = [node_id for node_id in NODE_IDS if node_id != leader]
    stopped = {"every node": NODE_IDS, ONE_ANSWERS: (leader, others[0]), "both followers": others}[silent]
    try:
        for node_id in stopped:
            assert processes.pause(cluster.pid_file(node_id))
        answers = asyncio.run(pins(cluster, phones))
    finally:
        for node_id in stopped:
            processes.resume(cluster.pid_file(node_id))
    for phone, shown in zip(phones, answers, strict=True):
        assert isinstance(shown, Shown), f"{phone.name}: {shown!r}"
        assert shown.ends
        assert shown.text.endswith((NOT_KNOWN, PAID_NOTHING)), phone.name
    assert any(shown.text.endswith(NOT_KNOWN) for shown in answers if isinstance(shown, Shown))
    wait_for(lambda: leads(cluster, operator))
    nothing_else_is_told(cluster, customer, payee)
    for phone, shown in zip(phones, answers, strict=True):  # told or not, what was told is so
        told = texts_to(cluster, phone.msisdn)
        assert len(told) <= (PAID_NOTHING not in shown.text)
        assert balance_minor(operator, phone.msisdn) == OPENING_MINOR - COST_MINOR * len(told)
    return phones


def test_every_gateway_is_answered_and_what_it_was_told_is_true(
    cluster: Layout, operator: Caller, customer: Customer
) -> None:
    """The three silences share one wait: only after UNSURE_S_MAX does a screen say that a payment was not made."""
    payee, silences = customer(name=PAYEE), ("every node", ONE_ANSWERS, "both followers")
    phones = [phone for silent in silences for phone in pay_into_silence(cluster, operator, customer, payee, silent)]
    shown_again = [asyncio.run(heard_in_the_end(cluster, phone)) for phone in phones]
    nothing_else_is_told(cluster, customer, payee)
    for phone, shown in zip(phones, shown_again, strict=True):
        assert_told_once_and_true(cluster, operator, phone, shown, payee)


def test_the_edge_is_killed_while_the_ledger_is_silent(cluster: Layout, operator: Caller, customer: Customer) -> None:
    """Its gateways get no answer and send the same step again, to an edge that remembers nothing: where the gateway has
    the path, or Hubtel its token, it is the same payment; elsewhere the screen claims nothing."""
    payee, phones = customer(name=PAYEE), phones_of(customer, WIRES)
    asyncio.run(to_the_pin(cluster, phones, payee))
    leader = find_leader(operator, cluster)
    others = [node_id for node_id in NODE_IDS if node_id != leader]

    before = decisions(cluster, leader).total()

    async def killed_meanwhile() -> list[Shown | BaseException]:
        asking = asyncio.ensure_future(pins(cluster, phones))
        while (await asyncio.to_thread(decisions, cluster, leader)).total() == before:
            await asyncio.sleep(0.01)
        assert processes.kill(cluster.pid_file(EDGE))  # the leader has scored some, and cannot commit any
        return await asking

    try:
        for node_id in others:
            assert processes.pause(cluster.pid_file(node_id))
        answers = asyncio.run(killed_meanwhile())
    finally:
        for node_id in others:
            processes.resume(cluster.pid_file(node_id))
    assert all(isinstance(answer, httpx.TransportError) for answer in answers), answers
    start_service(cluster, EDGE)
    wait_for(lambda: leads(cluster, operator))

    async def again(phone: Wire) -> Shown:
        async with at_edge(cluster) as edge:
            return await replay(phone, edge, phone.sent[-1])

    shown_again = {phone.name: (phone, asyncio.run(again(phone))) for phone in phones}
    nothing_else_is_told(cluster, customer, payee)
    for phone, shown in shown_again.values():
        if isinstance(phone, LAST_INPUT) and not isinstance(phone, Hubtel):
            assert shown == Shown(texts.LOST, ends=True)
            told = texts_to(cluster, phone.msisdn)
            assert len(told) <= 1
            assert balance_minor(operator, phone.msisdn) == OPENING_MINOR - COST_MINOR * len(told)
        else:
            assert_told_once_and_true(cluster, operator, phone, shown, payee)
