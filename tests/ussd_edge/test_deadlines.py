"""Whatever does not answer the edge, the edge answers its gateway: in time, and with nothing that may turn out untrue.

The node's and the store's own patience is endless here: an answer that comes at all comes by the step's deadline."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from unittest.mock import patch

import httpx
import pytest
from prometheus_client import CollectorRegistry

from tests.ussd_edge.edge import PIN, Node, counted, running_edge
from tests.ussd_edge.wires import WIRES, AfricasTalking, Arkesel, Wire
from ussd_edge.app import PREFIX, GatewaySettings, _route_of
from ussd_edge.gateways import GATEWAYS
from ussd_edge.limits import ANSWER_MS_LEAST, ANSWER_MS_MAX, ANSWER_MS_MOST, LEDGER_DEADLINE_S, STORING_S_MAX
from ussd_edge.menu import texts
from ussd_edge.store import EmbeddedStore

SEND = ("1", "0712000002", "500")
PATIENT = {name: GatewaySettings(answer_ms_max=ANSWER_MS_MOST) for name in GATEWAYS}
NEVER_S = 600.0
each_wire = pytest.mark.parametrize("wire", WIRES, ids=lambda wire: wire.__name__)
NewWire = Callable[..., Wire]


class StuckStore(EmbeddedStore):
    """Keeps until it is stuck; then no call ends."""

    is_remote = True

    def __init__(self) -> None:
        super().__init__()
        self.moves = asyncio.Event()
        self.moves.set()

    async def get(self, key: str) -> str | None:
        await self.moves.wait()
        return await super().get(key)

    async def put(self, key: str, value: str, seconds_max: int) -> None:
        await self.moves.wait()
        await super().put(key, value, seconds_max)

    async def drop(self, key: str) -> None:
        await self.moves.wait()
        await super().drop(key)

    async def close(self) -> None:
        """It is looked at afterwards."""


@pytest.fixture
def store():
    return StuckStore()


@pytest.fixture
async def running(node: Node, tmp_path: Path, registry: CollectorRegistry, store):
    settings = {"gateways": PATIENT, "registry": registry, "deadline_s": NEVER_S, "store": lambda: store}
    async with running_edge(tmp_path, node, **settings) as app_and_client:
        yield app_and_client
        node.gate.set()


@pytest.fixture
def edge(running) -> httpx.AsyncClient:
    return running[1]


@pytest.fixture
def hurried(running):
    """Only the step that must miss its deadline gets a short one, so a busy machine cannot fail the other steps."""
    short = {PREFIX + name: _route_of(name, GatewaySettings(answer_ms_max=ANSWER_MS_LEAST)) for name in GATEWAYS}

    async def take(step):
        with patch.dict(running[0]._routes, short):
            return await step

    return take


@each_wire
async def test_a_ledger_that_stops_answering_at_the_pin(
    wire: NewWire, edge: httpx.AsyncClient, node: Node, registry: CollectorRegistry, hurried
) -> None:
    phone = wire()
    await phone.journey(edge, *SEND)
    node.gate.clear()
    shown = await hurried(phone.type(edge, PIN))
    assert shown.ends
    assert shown.text.endswith("Do NOT pay again now. Dial again, or check your mini statement.")
    assert counted(registry)["unknown"] == 1
    node.gate.set()
    again = wire(session="s2")
    await again.dial(edge)
    assert "Sent KES 500.00" in (await again.type(edge, "99")).text  # looked up again
    assert len(node.paid) == 1
    assert len({one for batch in node.batches for one in batch}) == 1


@each_wire
async def test_a_ledger_that_stops_answering_before_the_pin(
    wire: NewWire, edge: httpx.AsyncClient, node: Node, hurried
) -> None:
    phone = wire()
    await phone.journey(edge, *SEND[:2])
    node.gate.clear()
    shown = await hurried(phone.type(edge, SEND[2]))
    assert (shown.text, shown.ends) == (texts.ENGLISH(texts.BUSY), True)
    assert node.paid == []


async def test_a_path_with_wrong_pins_in_it_is_one_step_with_one_deadline(
    edge: httpx.AsyncClient, node: Node, hurried
) -> None:
    """Each wrong PIN is asked again, under its own id: three questions, and the time of one."""
    phone = AfricasTalking()
    await phone.journey(edge, *SEND, "1111", "2222")
    assert node.wrong_tries == 2
    node.gate.clear()
    assert "Do NOT pay again now" in (await hurried(phone.type(edge, PIN))).text


@pytest.mark.parametrize(
    "inputs",
    [
        ("9", "5", "246813571357"),
        ("9", "6", "0712000009", PIN),
        ("11", "3", "0712000009", "50", PIN),
        ("9", "4", "1", "1"),
    ],
    ids=["new PIN", "block", "ask for payment", "refuse"],
)
async def test_what_is_no_payment_is_not_known_yet_either(
    edge: httpx.AsyncClient, inputs: tuple[str, ...], monkeypatch: pytest.MonkeyPatch, hurried
) -> None:
    """No SMS tells of these; the customer goes on under the same id, and hears."""

    async def never(*_: object, **__: object) -> object:
        await asyncio.sleep(NEVER_S)
        return None

    for name in ("change_pin", "block_account", "request_payment", "decline_pay_request"):
        monkeypatch.setattr(f"kibubu_client.Client.{name}", never)
    phone = AfricasTalking()
    phone.inputs = [*inputs[:-1]]
    shown = await hurried(phone.type(edge, inputs[-1]))
    assert (shown.text, shown.ends) == (texts.ENGLISH(texts.NOT_KNOWN_YET), True)


async def test_a_language_that_the_ledger_does_not_take_is_used_anyway(edge: httpx.AsyncClient, node: Node) -> None:
    phone = AfricasTalking()
    await phone.dial(edge)
    await phone.type(edge, "6")
    node.gate.clear()
    assert "1 Tuma pesa" in (await phone.type(edge, "2")).text  # this edge remembers it


async def test_a_store_that_is_stuck(node: Node, edge, store, hurried) -> None:
    phone = Arkesel()
    await phone.journey(edge, *SEND)
    store.moves.clear()
    shown = await hurried(phone.type(edge, PIN))
    assert (shown.text, shown.ends) == (texts.ENGLISH(texts.BROKEN), True)
    assert node.paid == []
    store.moves.set()
    assert "Sent KES 500.00" in (await phone.type(edge, PIN)).text


async def test_a_store_that_is_stuck_once_it_is_paid(node: Node, edge, store, hurried) -> None:
    """What is done is done, and is told, although the session cannot be kept."""
    phone = Arkesel()
    await phone.journey(edge, *SEND)
    node.gate.clear()
    paying = asyncio.ensure_future(hurried(phone.type(edge, PIN)))
    while not node.batches:
        await asyncio.sleep(0)
    store.moves.clear()
    node.gate.set()
    shown = await paying
    assert shown.ends
    assert shown.text.startswith("Sent KES 500.00")
    assert len(node.paid) == 1


async def test_a_retry_that_times_out_in_the_store_does_not_deny_the_payment(node: Node, edge) -> None:
    phone = AfricasTalking()
    await phone.journey(edge, *SEND, PIN)
    with patch("ussd_edge.session_memory.ShownScreens.offer", side_effect=TimeoutError):
        assert (await phone.send(edge, phone.sent[-1])).text == texts.BROKEN
    assert len(node.paid) == 1


def test_the_ledger_says_for_itself_that_nothing_was_done_before_the_edge_must_call_it_unknown() -> None:
    assert LEDGER_DEADLINE_S < ANSWER_MS_MAX / 1_000 - STORING_S_MAX
