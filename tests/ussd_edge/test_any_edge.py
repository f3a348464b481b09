"""Africa's Talking, Safaricom and Hubtel carry the session, so each step may reach another edge, with no store in
common or none at all. What is typed in full works as on one edge; short cuts never pay what was not shown."""

from __future__ import annotations

import random
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from node.ledger.columns import Column
from tests.service.leader import Leader
from tests.service.one_node import PIN
from tests.ussd_edge.phone import KES, Memory, SmallLedger, screen
from tests.ussd_edge.streets import Streets
from tests.ussd_edge.test_steps import Down
from tests.ussd_edge.wires import AfricasTalking, Hubtel, Safaricom, Shown, Wire, replay
from ussd_edge.catalogues import load_words
from ussd_edge.menu import texts
from ussd_edge.menu.answers import NOT_MADE, Answer
from ussd_edge.menu.asks import Ask, AskDroppedPayment, AskFirstQuote
from ussd_edge.store import EmbeddedStore

OTIENO, ACHIENG, NOBODY = "0712000002", "0712000003", "0712000099"
LOST = Shown(texts.LOST, ends=True)
RELEASED = dict(
    line.split(": ") for line in Path(__file__).with_name("released_journeys.txt").read_text().splitlines()[1:]
)
# What is typed, and how the last screen begins. They run in this order on one ledger.
AS_RELEASED = {
    "2*1*123456*11*2468": "Paid KES 11.00",  # a slip, while no till is listed
    RELEASED["send-money"]: "Sent KES 500.00 to Otieno",
    RELEASED["back-and-home"]: "Paid KES 10.00",
    RELEASED["pay-bill"]: "Paid KES 1,200.50",
    RELEASED["airtime-own"]: "You bought KES 50.00 airtime",
    RELEASED["voucher"]: "Voucher KES 600.00",
    RELEASED["withdraw"]: "Collect KES 1,000.00",
    RELEASED["wrong-pin-then-right"]: "Paid KES 300.00",
    f"1*1*{OTIENO}*21*12*x*24680*1*1111*246*2222*2468": "Sent KES 21.00 to Otieno",
    f"1*{NOBODY}*22*x*0*0*{ACHIENG}*22*2468": "Sent KES 22.00 to Achieng",
    f"1*{OTIENO}*250001*0*23*1111*0*24*2468": "Sent KES 24.00 to Otieno",
    "5*1111*12*2222*2468": "Your balance",
    "9*5*111173917391*222273917391*246873917391": texts.PIN_CHANGED,
}
NEWER = {
    f"1*{NOBODY}*31*{ACHIENG}*7391": "Sent KES 31.00 to Achieng",
    f"1*{OTIENO}*250001*1050*1111*7391": "Sent KES 1,050.00 to Otieno",
    f"1*{NOBODY}*133*1*7391": "Voucher KES 133.00",
    "2*1*00*2*123456*34*7391": "Paid KES 34.00",
    "9*5*1111*7391*8052*8052": texts.PIN_CHANGED,
}
carrying = pytest.mark.parametrize("wire", [AfricasTalking, Safaricom, Hubtel], ids=lambda wire: wire.__name__)


class Lasting(EmbeddedStore):
    """That of an edge which answers several steps."""

    async def close(self) -> None: ...


async def typed(streets: Streets, phone: Wire, path: str, store: Callable[[], Any] = EmbeddedStore) -> Shown:
    """Each step on a new edge. Dials first, unless the session is open."""
    shown = Shown("", ends=False)
    for text in [*([] if phone.sent else [None]), *filter(None, path.split("*"))]:
        assert not shown.ends, (path, text, shown)
        streets.pass_s(3)
        async with streets.edge(store()) as edge:
            shown = await (phone.dial(edge) if text is None else phone.type(edge, text))
    return shown


@pytest.mark.parametrize("name", RELEASED)
def test_a_journey_of_the_release_needs_no_memory(name: str) -> None:
    class Forgetful(Memory):
        def __call__(self, ask: Any) -> Answer:
            return super().__call__(ask) if getattr(ask, "keep", True) else Answer("ok")

    def ledger(ask: Ask) -> Answer:
        return Answer(NOT_MADE) if isinstance(ask, AskFirstQuote | AskDroppedPayment) else second(ask)

    inputs, first, second, memory = RELEASED[name].split("*"), SmallLedger(), SmallLedger(), Memory()
    words_of = load_words(KES)
    for count in range(len(inputs) + 1):
        expected = screen(inputs[:count], first, words_of=words_of, memory=memory)
        shown = screen(inputs[:count], ledger, words_of=words_of, memory=Forgetful())
        assert shown.outcome in (expected.outcome, "insufficient_funds")  # which ends it, as in the release
    assert shown == expected or name == "not-enough"


@carrying
@pytest.mark.parametrize("store", [EmbeddedStore, Down])
async def test_each_step_on_another_edge(wire: Any, store: Any, streets: Streets) -> None:
    for number, (path, ending) in enumerate((AS_RELEASED | NEWER).items()):
        phone = wire(session=f"s{number}")
        assert (await typed(streets, phone, path, store)).text.startswith(ending), path
        balance = streets.balance("wanjiku")
        async with streets.edge(store()) as edge:
            await replay(phone, edge, phone.sent[-1])
        assert streets.balance("wanjiku") == balance, path


async def test_a_whole_path_in_one_request(streets: Streets) -> None:
    async with streets.edge() as edge:
        for number, (path, ending) in enumerate(AS_RELEASED.items()):
            assert (await AfricasTalking(session=f"s{number}").dial(edge, path)).text.startswith(ending), path


@carrying
async def test_a_send_is_stopped_and_another_asked_back_by_its_number(wire: Any, streets: Streets) -> None:
    await typed(streets, wire(session="a"), f"1*{OTIENO}*70*{PIN}")
    phone = wire(session="b")
    (number,) = re.findall(r"([0-9]{3}): 70.00", (await typed(streets, phone, "9*2*1")).text)
    await typed(streets, phone, f"{number}*{PIN}")
    assert streets.balance("otieno") == 1_000_000
    now_ns = streets.town.leader.now_ns
    streets.town.lead(Leader(streets.town.node, stop_s=30))
    streets.town.leader.now_ns = now_ns
    assert (await typed(streets, wire(session="d"), f"1*{ACHIENG}*500*{PIN}*5*1")).text.startswith("Stopped")


@carrying
async def test_a_correction_stays_one_when_the_refusal_no_longer_holds(wire: Any, streets: Streets) -> None:
    phone = wire()
    await typed(streets, phone, f"1*{NOBODY}*500")
    streets.town.node.account("msisdn", "254712000099")
    assert (await typed(streets, phone, f"{OTIENO}*{PIN}")).text.startswith("Sent KES 500.00 to Otieno.")


@pytest.mark.parametrize("seed", range(2))
async def test_whichever_edges_answer_what_is_paid_was_on_the_screen(seed: int, streets: Streets) -> None:
    chance, stores, paid = random.Random(seed), (Lasting(), Lasting(), Down()), 0
    for number in range(25):
        phone = chance.choice((AfricasTalking, Safaricom, Hubtel))(session=f"s{number}")
        shown = await typed(streets, phone, "", lambda: chance.choice(stores))
        before = {who: streets.balance(who) for who in ("otieno", "achieng")}
        while not shown.ends and len(phone.sent) < 14:
            asked = shown.text
            shown = await typed(streets, phone, chance.choice(_answers(asked)), lambda: chance.choice(stores))
        for store in stores:
            async with streets.edge(store) as edge:
                await replay(phone, edge, phone.sent[-1])
        for who, balance in before.items():
            if got := streets.balance(who) - balance:
                assert (f"KES {got // 100}.00" in asked, who.title() in asked) == (True, True), phone.sent[-1]
                paid += 1
        streets.pass_s(chance.choice((5, 400)))
    assert paid > 3


def _answers(asked: str) -> tuple[str, ...]:
    if "Send money" in asked:
        return ("1", "1", "1", "99")
    if "Enter PIN" in asked or "again?" in asked:
        return (PIN, PIN, PIN, "24", "1", "0")
    if "amount" in asked:
        return ("20", "30", "40", "999999", "0")
    if "another number" in asked:
        return (OTIENO, ACHIENG, "0")
    return ("00",) if "Go home" in asked else ("1", "2", OTIENO, ACHIENG, NOBODY)


@pytest.mark.parametrize("wire", [AfricasTalking, Safaricom], ids=lambda wire: wire.__name__)
async def test_what_follows_a_forgotten_offer_to_go_on_is_no_key_of_the_menu(wire: Any, streets: Streets) -> None:
    store, phone = Lasting(), wire(session="b")
    await typed(streets, wire(session="a"), f"1*{OTIENO}", lambda: store)
    assert "amount" in (await typed(streets, phone, "99", lambda: store)).text
    assert await typed(streets, phone, "5") == LOST


async def test_a_pin_for_the_balance_does_not_pay_what_another_edge_offered_to_go_on_with(streets: Streets) -> None:
    first, second, phone = Lasting(), Lasting(), AfricasTalking(session="b")
    await typed(streets, AfricasTalking(session="a"), f"1*{OTIENO}*70", lambda: first)
    await typed(streets, phone, "", lambda: first)
    assert (await typed(streets, phone, "99*5", lambda: second)).text.startswith(texts.PIN)
    assert await typed(streets, phone, PIN, lambda: first) == LOST


async def test_a_pin_that_was_passed_over_at_send_again_is_not_paid_by_the_next_edge(streets: Streets) -> None:
    store, phone = Lasting(), AfricasTalking(session="b")
    await typed(streets, AfricasTalking(session="a"), f"1*{OTIENO}*70*{PIN}")
    streets.pass_s(270)
    assert "again?" in (await typed(streets, phone, f"1*{OTIENO}*70*{PIN}", lambda: store)).text
    streets.pass_s(30)  # by now a quote no longer tells of the first
    assert (await typed(streets, phone, f"0*20*{PIN}")).text.startswith("Sent KES 20.00")
    assert streets.balance("otieno") == 1_009_000


async def test_an_edge_that_missed_the_pin_does_not_say_that_nothing_was_paid(streets: Streets) -> None:
    store, phone = Lasting(), AfricasTalking(session="a")
    await typed(streets, phone, f"1*{OTIENO}", lambda: store)
    await typed(streets, phone, f"70*{PIN}")
    assert (await typed(streets, AfricasTalking(session="b"), "", lambda: store)).text.startswith("Kibubu")


async def test_a_wrong_pin_counts_once_on_two_edges_and_anew_in_the_next_session(streets: Streets) -> None:
    first, second, phone = Lasting(), Lasting(), Safaricom(session="4711")
    await typed(streets, phone, "5*1111*12", iter((first, second, first, second)).__next__)
    assert streets.town.node.store.columns[streets.town.people["wanjiku"], Column.PIN_TRIES] == 1
    streets.pass_s(3_600)
    assert "balance is" in (await typed(streets, Safaricom(session="4711"), f"5*{PIN}", lambda: first)).text
