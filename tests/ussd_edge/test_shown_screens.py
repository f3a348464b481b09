"""A rate between the screen that shows it and the PIN that takes it, through every gateway: what was confirmed is what
is paid, or the new rate is shown first; and whatever is sent again pays nothing again."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import httpx
import pytest

from tests.ussd_edge.edge import PIN, Clock, Node, SharedStore, running_edge, running_node
from tests.ussd_edge.wires import WHOLE_PATH, WIRES, AfricasTalking, Hubtel, Wire, replay
from ussd_edge.menu import texts
from ussd_edge.session_memory import ShownQuote, ShownScreens
from ussd_edge.sessions import Origin, Sealer
from ussd_edge.store import EmbeddedStore, StoreDownError, records_in

NAKATO = "+256772000001"
NewWire = Callable[..., Wire]
AT_OLD, AT_NEW = "They get UGX 28,450 (rate 28.45 until ", "They get UGX 29,000 (rate 29 until "
SENT_OLD, SENT_NEW = "Sent KES 1,000.00 to Nakato, who gets UGX 28,450.", "who gets UGX 29,000."
by_wire = pytest.mark.parametrize("wire", WIRES, ids=lambda wire: wire.__name__)


class Edge:
    def __init__(self, node: Node, client: httpx.AsyncClient, store: EmbeddedStore, clock: Clock) -> None:
        self.node, self.client, self.store, self.clock = node, client, store, clock

    def paid(self) -> list[bytes]:
        """The quotes that were paid."""
        return [payment.quote for payment in self.node.paid]

    async def asked(self, phone: Wire) -> str:
        return (await phone.journey(self.client, "12", NAKATO, "1000")).text

    async def forget_promises(self) -> None:
        """What the store keeps of quotes goes, what it keeps of sessions stays."""
        for key in list(self.store.promised):
            await self.store.drop(key)


class WatchedStore(SharedStore):
    def __init__(self) -> None:
        super().__init__()
        self.promised: set[str] = set()
        self.is_down = False

    async def add(self, key: str, value: str, seconds_max: int) -> bool:
        if self.is_down:
            raise StoreDownError("down")
        self.promised.add(key)
        return await super().add(key, value, seconds_max)


@pytest.fixture
async def edge(tmp_path: Path) -> AsyncIterator[Edge]:
    store, clock = WatchedStore(), Clock()
    async with (
        running_node(tmp_path) as node,
        running_edge(tmp_path, node, store=lambda: store, clock_ms=clock) as (_, client),
    ):
        yield Edge(node, client, store, clock)


@by_wire
async def test_what_was_shown_is_what_is_paid(wire: NewWire, edge: Edge) -> None:
    phone = wire()
    shown = await edge.asked(phone)
    assert f"Send KES 1,000.00 to Nakato {NAKATO}? {AT_OLD}" in shown
    assert "Fee KES 7.00." in shown
    assert (await phone.type(edge.client, PIN)).text.startswith(SENT_OLD)
    assert edge.paid() == [b"28.45"]
    (payment,) = edge.node.paid
    assert (payment.payee, payment.payee_currency, payment.amount_minor) == ("256772000001", "UGX", 100_000)


@by_wire
async def test_the_last_step_five_times_at_once_and_an_hour_later_pays_once(wire: NewWire, edge: Edge) -> None:
    phone = wire()
    await edge.asked(phone)
    last = phone.typed(PIN)
    many = await asyncio.gather(*(replay(phone, edge.client, last) for _ in range(5)))
    assert {shown.text.split(" Fee")[0] for shown in many} == {SENT_OLD}
    await edge.forget_promises()
    edge.node.rate = "29"
    edge.clock.now_ms += 3_600_000
    late = await replay(phone, edge.client, last)
    assert late.ends
    assert edge.paid() == [b"28.45"]
    if wire in WHOLE_PATH:
        assert late.text.startswith("Sent KES 1,000.00 to +256772000001, who gets UGX 28,450.")


@by_wire
async def test_a_rate_that_ran_out_is_shown_anew_and_never_paid_silently(wire: NewWire, edge: Edge) -> None:
    phone = wire()
    assert AT_OLD in await edge.asked(phone)
    edge.node.rate = "29"
    first_pin = phone.typed(phone.keyed(PIN))
    anew = await replay(phone, edge.client, first_pin)
    assert anew.text.startswith(f"{texts.RATE_CHANGED}\nSend KES 1,000.00 to Nakato {NAKATO}?")
    pages = anew.text
    if "\n98 More" in anew.text:  # a small screen: a PIN before the last page only turns the page
        anew = await phone.type(edge.client, PIN)
    assert AT_NEW in pages + anew.text
    assert (anew.ends, edge.paid()) == (False, [])
    if wire in WHOLE_PATH:
        assert (await replay(phone, edge.client, first_pin)).text == anew.text  # the gateway's retry confirms nothing
        assert edge.paid() == []
    assert SENT_NEW in (await phone.type(edge.client, PIN)).text
    assert edge.paid() == [b"29"]
    await replay(phone, edge.client, first_pin)
    assert edge.paid() == [b"29"]


@by_wire
async def test_a_wrong_pin_keeps_the_promise(wire: NewWire, edge: Edge) -> None:
    phone = wire()
    await edge.asked(phone)
    assert "2 tries left" in (await phone.type(edge.client, "1111")).text
    assert SENT_OLD in (await phone.type(edge.client, PIN)).text
    assert edge.paid() == [b"28.45"]


@by_wire
async def test_a_store_that_forgot_costs_a_look_and_no_money(wire: NewWire, edge: Edge) -> None:
    phone = wire()
    await edge.asked(phone)
    await edge.forget_promises()
    edge.node.rate = "29"
    anew = (await phone.type(edge.client, PIN)).text
    assert anew.startswith(texts.RATE_CHANGED)
    assert AT_NEW in anew + ((await phone.type(edge.client, "98")).text if "\n98 More" in anew else "")
    assert edge.paid() == []
    assert SENT_NEW in (await phone.type(edge.client, PIN)).text
    assert edge.paid() == [b"29"]


@by_wire
async def test_a_payment_at_home_never_costs_more_than_was_shown(wire: NewWire, edge: Edge) -> None:
    phone = wire()
    assert "Fee KES 7.00." in (await phone.journey(edge.client, "1", "0712000002", "500")).text
    edge.node.fee_minor = 800
    first_pin = phone.typed(phone.keyed(PIN))
    anew = await replay(phone, edge.client, first_pin)
    assert anew.text.startswith(f"{texts.PRICE_CHANGED}\nSend KES 500.00 to Otieno 0712000002? Fee KES 8.00.")
    assert (anew.ends, edge.paid()) == (False, [])
    assert "Fee 8.00." in (await phone.type(edge.client, PIN)).text
    await replay(phone, edge.client, first_pin)
    assert [payment.quoted_fee_minor for payment in edge.node.paid] == [800]


async def test_without_a_store_a_payment_at_home_costs_what_it_costs(edge: Edge) -> None:
    assert isinstance(edge.store, WatchedStore)
    edge.store.is_down = True
    await AfricasTalking().journey(edge.client, "1", "0712000002", "500", PIN)
    assert [payment.HasField("quoted_fee_minor") for payment in edge.node.paid] == [False]


async def test_a_mistyped_pin_shows_the_rate_of_that_moment(edge: Edge) -> None:
    phone = AfricasTalking()
    await edge.asked(phone)
    edge.node.rate = "29"
    assert AT_NEW in (await phone.type(edge.client, "12")).text
    assert SENT_NEW in (await phone.type(edge.client, PIN)).text


async def test_the_same_screen_asked_for_again_promises_the_same(edge: Edge) -> None:
    phone = AfricasTalking()
    first = await edge.asked(phone)
    edge.node.rate = "29"
    assert (await replay(phone, edge.client, phone.sent[-1])).text == first
    after_back = [(await phone.type(edge.client, text)).text for text in ("0", "1000")][-1]
    assert AT_NEW in after_back  # he went there again: that is another screen


@pytest.mark.parametrize("wire", [AfricasTalking, Hubtel], ids=lambda wire: wire.__name__)
async def test_a_dropped_session_that_is_gone_on_with_keeps_its_promise(wire: NewWire, edge: Edge) -> None:
    phone = wire()
    await edge.asked(phone)
    again = wire(session="s2")
    await again.dial(edge.client)
    assert AT_OLD in (await again.type(edge.client, "99")).text
    assert SENT_OLD in (await again.type(edge.client, PIN)).text
    await replay(phone, edge.client, phone.typed(PIN))  # the dropped one's PIN arrives after all
    assert edge.paid() == [b"28.45"]


@by_wire
async def test_it_can_be_dialled_in_one_go(wire: NewWire, edge: Edge) -> None:
    phone = wire()
    shown = await phone.dial(edge.client, "12*256772000001*1000")
    assert AT_OLD in shown.text
    assert SENT_OLD in (await phone.type(edge.client, PIN)).text


async def test_without_a_store_nothing_is_promised(edge: Edge) -> None:
    assert isinstance(edge.store, WatchedStore)
    edge.store.is_down = True
    assert await edge.asked(AfricasTalking()) == texts.BUSY_READING
    assert edge.paid() == []


def promises(store: EmbeddedStore, key: bytes = b"k" * 32, **changes: str) -> ShownScreens:
    names = {"session": "s1", "msisdn": "254712000001"} | changes
    return ShownScreens(records_in(store, Sealer(key), lambda: 1_000), Origin("x", names["session"]), names["msisdn"])


PROMISE = ShownQuote("14", "cXVvdGU=", "Nakato", 700, 28_450, "UGX", "28.45", 9)


async def test_of_two_that_ask_at_once_the_first_is_promised_to_both() -> None:
    store = EmbeddedStore()
    second = ShownQuote("14", "YW5vdGhlcg==", "Nakato", 700, 29_000, "UGX", "29", 9)
    assert await promises(store).keep(3, PROMISE) == PROMISE
    assert await promises(store).keep(3, second) == PROMISE
    assert await promises(store).keep(4, second) == second


async def test_a_promise_is_good_for_its_session_phone_screen_and_order_alone() -> None:
    store = SharedStore()
    await promises(store).keep(3, PROMISE)
    assert await promises(store).quote(3, "14") == PROMISE
    assert PROMISE.sealed_quote == b"quote"
    for other in (promises(store, session="s2"), promises(store, msisdn="254712000002"), promises(store, b"x" * 32)):
        assert await other.quote(3, "14") is None
    assert await promises(store).quote(4, "14") is None
    assert await promises(store).quote(3, "15") is None
