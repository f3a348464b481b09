"""Session numbers that come again, by every gateway and on the real ledger: what is sent again within seconds is one
payment, the same order in another session is another."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Callable
from itertools import accumulate
from pathlib import Path

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from tests.service.one_node import PIN
from tests.ussd_edge.edge import KEY, SharedStore
from tests.ussd_edge.streets import FARE, Streets
from tests.ussd_edge.wires import (
    LAST_INPUT,
    WHOLE_PATH,
    WIRES,
    AfricasTalking,
    Arkesel,
    Safaricom,
    Smpp,
    Wire,
    replay,
)  # fmt: skip
from ussd_edge.menu import texts
from ussd_edge.sessions import Sealer, store_key
from ussd_edge.step_ids import step_id
from ussd_edge.store import EmbeddedStore

NewWire = Callable[..., Wire]
each_wire = pytest.mark.parametrize("wire", WIRES, ids=lambda wire: wire.__name__)


@each_wire
@settings(
    max_examples=3, deadline=None, suppress_health_check=[HealthCheck.too_slow], phases=[Phase.explicit, Phase.generate]
)  # fmt: skip
@given(st.lists(st.tuples(st.floats(1, 400), st.lists(st.floats(0.001, 15), max_size=3)), min_size=2, max_size=3))
def test_equal_orders_hours_apart_are_two_and_a_retry_is_none(
    wire: NewWire, days: list[tuple[float, list[float]]]
) -> None:
    async def live(folder: Path) -> None:
        streets = Streets(folder)
        async with streets.edge() as edge:
            for number, (hours, retries) in enumerate(days, 1):
                phone = wire(session="4711")
                first = await streets.buy(phone, edge)
                assert first.startswith("Paid KES 50.00")
                for seconds, age_s in zip(retries, accumulate(retries), strict=True):
                    streets.pass_s(seconds)
                    again = (await replay(phone, edge, phone.sent[-1])).text
                    assert again == first or (wire is Safaricom and age_s > 14.9 and again == texts.LOST)
                assert streets.fares == number
                streets.pass_s(hours * 3_600)
        streets.town.check()
        streets.town.node.store.close()

    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(live(Path(folder)))


@each_wire
async def test_a_retry_that_reaches_another_edge_whose_store_is_lost_pays_nothing(
    wire: NewWire, streets: Streets
) -> None:
    """Also on the second day of a number, when the ledger has the first day's payment."""
    for number in (1, 2):
        phone = wire(session="4711")
        async with streets.edge() as edge:
            first = await streets.buy(phone, edge)
            assert first.startswith("Paid KES 50.00")
        streets.pass_s(5)
        async with streets.edge() as edge:
            again = await replay(phone, edge, phone.sent[-1])
        assert again.text in (first, texts.LOST)
        assert streets.fares == number
        streets.pass_s(24 * 3_600)


@pytest.mark.parametrize("wire", WHOLE_PATH, ids=lambda wire: wire.__name__)
async def test_a_last_step_that_comes_again_much_later_is_not_a_new_session(wire: NewWire, streets: Streets) -> None:
    phone = wire(session="4711")
    async with streets.edge() as edge:
        await streets.buy(phone, edge)
        streets.pass_s(3_600)
        assert (await replay(phone, edge, phone.sent[-1])).text == texts.LOST
    assert streets.fares == 1


@pytest.mark.parametrize("wire", WHOLE_PATH, ids=lambda wire: wire.__name__)
async def test_a_wrong_pin_is_one_try_also_where_nothing_was_kept_before_it(wire: NewWire, streets: Streets) -> None:
    phone = wire(session="4711")
    async with streets.edge() as edge:
        assert "2 tries left" in (await phone.dial(edge, "5*1111")).text
        streets.pass_s(3)
        assert "1 try left" in (await phone.type(edge, "2222")).text
        streets.pass_s(3)
        assert "Your balance is" in (await phone.type(edge, PIN)).text


async def test_an_id_that_never_comes_again_is_one_session_for_ever(streets: Streets) -> None:
    """Whatever the clocks say, and although all of it is sent again."""
    phone = AfricasTalking(session=f"ATUid_{'0123456789abcdef' * 2}")
    async with streets.edge() as edge:
        first = await streets.buy(phone, edge)
        streets.pass_s(86_400)
        for call in list(phone.sent):
            last = await replay(phone, edge, call)
    assert (last.text, streets.fares) == (first, 1)


async def test_a_message_centre_gives_the_same_number_again_as_soon_as_it_is_dialled(streets: Streets) -> None:
    """Two fares, one after the other; but what comes at once is no person."""
    async with streets.edge() as edge:
        for number in (1, 2):
            phone = Smpp(session="1")
            assert (await streets.buy(phone, edge)).startswith("Paid KES 50.00")
            for call in list(phone.sent):
                await replay(phone, edge, call)
            assert streets.fares == number
            streets.pass_s(2)


@pytest.mark.parametrize("wire", [Safaricom, *LAST_INPUT], ids=lambda wire: wire.__name__)
async def test_edges_with_one_store_know_each_others_sessions(wire: NewWire, streets: Streets) -> None:
    shared = EmbeddedStore()
    async with streets.edge(shared) as one, streets.edge(shared) as other:
        for number in (1, 2):
            phone = wire(session="4711")
            await phone.dial(one)
            for at, text in enumerate(FARE):
                await phone.type((one, other)[at % 2], text)
            first = await phone.type(other, PIN)
            assert first.text.startswith("Paid KES 50.00")
            assert await replay(phone, one, phone.sent[-1]) == first
            assert streets.fares == number
            streets.pass_s(7_200)


class OlderEdge:
    """What an edge of release 115e40f does with the store that it shares with this one."""

    def __init__(self, store: EmbeddedStore, now_ms: int) -> None:
        self.store, self.now_ms, self.sealer = store, now_ms, Sealer(KEY)

    async def payment_id(self, phone: Wire, inputs: tuple[str, ...]) -> bytes:
        """Under which it would ask for the payment, if the PIN came to it."""
        context = ("session", phone.name, phone.session, phone.msisdn)
        sealed = await self.store.get(store_key(*context)) or ""
        plain = self.sealer.open_plain(sealed, *context, now_ms=self.now_ms, age_ms_max=300_000)
        assert plain is not None
        assert tuple(plain["i"]) == inputs
        gateway, session_id = plain["o"]
        return step_id(gateway, session_id, phone.msisdn, len(inputs), "\x1f".join(("2", "123456", "5000", "")))

    async def keep(self, phone: Wire, inputs: tuple[str, ...]) -> None:
        context = ("session", phone.name, phone.session, phone.msisdn)
        plain = {"o": [phone.name, phone.session], "i": inputs, "t": self.now_ms}
        await self.store.put(store_key(*context), self.sealer.seal_plain(plain, *context), 300)


async def test_a_retry_that_reaches_an_edge_of_before_is_the_same_payment(streets: Streets) -> None:
    shared, phone = SharedStore(), Arkesel(session="4711")
    async with streets.edge(shared) as edge:
        await phone.journey(edge, *FARE)
        older = OlderEdge(shared, streets.town.leader.now_ns // 1_000_000)
        payment_id = await older.payment_id(phone, FARE)
        await phone.type(edge, PIN)
        assert (await streets.town.client.lookup_payment(payment_id)).found


async def test_a_session_that_an_edge_of_before_began_is_gone_on_with(streets: Streets) -> None:
    shared, phone = SharedStore(), Arkesel(session="4711")
    async with streets.edge(shared) as edge:
        older = OlderEdge(shared, streets.town.leader.now_ns // 1_000_000)
        await older.keep(phone, FARE)
        payment_id = await older.payment_id(phone, FARE)
        assert (await phone.type(edge, PIN)).text.startswith("Paid KES 50.00")
        assert (await streets.town.client.lookup_payment(payment_id)).found
        streets.pass_s(86_400)  # the number comes again, still at the edge of before: nothing is said to be paid
        older.now_ms += 86_400_000
        await older.keep(phone, FARE)
        assert (await phone.type(edge, PIN)).text == texts.LOST


@pytest.mark.parametrize("store", [EmbeddedStore, SharedStore])
async def test_a_resumed_session_keeps_its_own_list_if_its_number_was_used_before(streets: Streets, store) -> None:
    await streets.town.leader.pay(1)
    async with streets.edge(store()) as edge:
        assert "1 Otieno" in (await AfricasTalking(session="77").journey(edge, "1")).text
        streets.pass_s(20)
        await streets.town.leader.pay(2, payee="0712000003")
        assert "to Achieng" in (await AfricasTalking(session="77").journey(edge, "1", "1", "70")).text
        streets.pass_s(3)
        assert "to Achieng" in (await AfricasTalking(session="78").journey(edge, "99")).text


@pytest.mark.parametrize("wire", [Safaricom, Arkesel, Smpp])
@pytest.mark.parametrize("dials_through", [False, True])
async def test_a_receipt_is_shown_only_for_a_payment_of_this_session(wire, dials_through, streets):
    async with streets.edge(SharedStore()) as edge:
        for gap_s in (1_000, 16, 16, 2, 2, 100, 285, 299, 310):
            streets.pass_s(gap_s)
            phone, before = wire(session="4711"), streets.fares
            if dials_through:
                shown = await phone.dial(edge, "*".join(FARE))
                while "again?" in shown.text and "Enter PIN" not in shown.text:
                    shown = await phone.type(edge, "1")
                text = (await phone.type(edge, PIN)).text
            else:
                text = await streets.buy(phone, edge)
            assert (await replay(phone, edge, phone.sent[-1])).text in (text, texts.LOST)
            assert streets.fares - before == text.startswith("Paid"), gap_s
            assert text.startswith("Paid") or (text == texts.LOST and (dials_through or gap_s < 15)), gap_s


async def test_an_earlier_sessions_refusal_is_not_repeated_even_without_the_store(streets):
    async with streets.edge() as edge, streets.edge() as restarted:
        assert "Wrong PIN" in (await Safaricom().journey(edge, *FARE, "1111")).text
        streets.pass_s(16)
        phone = Safaricom()
        assert (await streets.buy(phone, edge)).startswith("Paid")
        assert (await replay(phone, restarted, phone.sent[-1])).text == texts.LOST
    assert streets.fares == 1


async def test_a_code_with_the_pin_does_not_show_the_last_sessions_receipt(streets):
    async with streets.edge(refuse_dialled_pin=True) as edge:
        assert (await streets.buy(Safaricom(), edge)).startswith("Paid")
        streets.pass_s(16)
        assert (await Safaricom().dial(edge, "*".join((*FARE, PIN)))).text == texts.LOST


async def test_a_restarted_edge_pays_the_same_order_under_the_same_number(streets):
    for number in (1, 2, 3):
        async with streets.edge() as edge:
            assert (await streets.buy(Safaricom(), edge)).startswith("Paid")
        assert streets.fares == number
        streets.pass_s(20)


@pytest.mark.parametrize("skew_s", [-200, 200])
async def test_a_retry_pays_nothing_whatever_the_edges_clock_says(streets, skew_s):
    async with streets.edge(skew_s=skew_s) as edge:
        for number in (1, 2, 3):
            phone = Safaricom()
            assert (await streets.buy(phone, edge)).startswith("Paid")
            for call in (phone.sent[-1], *phone.sent):
                await replay(phone, edge, call)
            assert streets.fares == number
            streets.pass_s(20)


@pytest.mark.parametrize(("order", "gap_s"), [(FARE, 16), (("7", "20001", "400"), 2)])
async def test_a_dial_that_looks_like_a_retry_shows_no_earlier_receipt(streets, order, gap_s):
    code, before = "*".join((*order, PIN)), streets.balance("wanjiku")
    async with streets.edge() as edge, streets.edge() as without_record:
        await Safaricom().dial(edge, code)
        after = streets.balance("wanjiku")
        streets.pass_s(gap_s)
        assert [(await Safaricom().dial(one, code)).text for one in (edge, without_record)] == [texts.LOST] * 2
    assert before > after == streets.balance("wanjiku")
