"""Dialled again after an answer that was lost: the phone hears what the real ledger knows of that very payment, without
a PIN and before anything is offered."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from kibubu_client import UnknownOutcomeError
from tests.leaks import instances_of
from tests.service.leader import Leader
from tests.service.one_node import PIN
from tests.ussd_edge.streets import FARE, Streets
from tests.ussd_edge.test_rails import texts_of
from tests.ussd_edge.wires import AfricasTalking, Arkesel, Hubtel
from ussd_edge import limits
from ussd_edge.ledger.caches import PhoneReader
from ussd_edge.menu import texts

SEND = ("1", "0712000002", "500")
MENU = "Kibubu\n1 Send money\n"
some_wires = pytest.mark.parametrize("wire", [AfricasTalking, Arkesel, Hubtel], ids=lambda wire: wire.__name__)


class CutLine:
    """The ledger decides, and nobody hears what."""

    def __init__(self, client: Any) -> None:
        self._client = client
        self.is_cut = True

    def __getattr__(self, name: str) -> Any:
        return getattr(self._client, name)

    async def pay(self, request: Any) -> Any:
        outcome = await self._client.pay(request)
        if self.is_cut:
            raise UnknownOutcomeError("the answer was lost")
        return outcome


@pytest.fixture
def line(streets: Streets) -> CutLine:
    streets.town.client = CutLine(streets.town.client)
    return streets.town.client


@some_wires
async def test_what_was_paid_is_said_first_and_paid_once(wire: Any, streets: Streets, line: CutLine) -> None:
    async with streets.edge() as edge:
        assert "Do NOT pay again now" in (await wire(session="s1").journey(edge, *SEND, PIN)).text
        line.is_cut = False
        streets.pass_s(20)
        again = wire(session="s2")
        shown = await again.dial(edge)
        assert shown.text.startswith("Last payment (09:00): Sent KES 500.00 to Otieno. ")
        assert (shown.ends, MENU in shown.text) == (False, True)
        assert "Balance" not in shown.text  # no PIN was typed
        assert texts.NUMBER in (await again.type(edge, "1")).text  # by habit, the first line of the menu
        assert (await again.type(edge, "00")).text.startswith(MENU)
        assert (await wire(session="s3").dial(edge)).text.startswith(MENU)
    assert streets.balance("otieno") == 1_050_000


async def test_no_sms_is_promised_for_a_payment_that_never_reached_the_ledger(streets: Streets, line: CutLine) -> None:
    async def lost(_: object) -> None:
        raise UnknownOutcomeError("the request was lost")

    line.pay = lost  # type: ignore[method-assign,assignment]
    async with streets.edge() as edge:
        shown = await Arkesel().journey(edge, *SEND, PIN)
    assert texts_of(streets) == []
    assert ("Do NOT pay again" in shown.text, "SMS" in shown.text) == (True, False)


async def test_a_voucher_whose_secret_was_not_heard_says_where_it_is(streets: Streets, line: CutLine) -> None:
    async with streets.edge() as edge:
        await Arkesel(session="s1").journey(edge, "8", "0712000099", "500", PIN)
        line.is_cut, paid_once = False, streets.balance("wanjiku")
        again = Arkesel(session="s2")
        made = "Voucher of KES 500.00 sent to 0712000099. Its withdrawal code is under My account."
        assert (await again.dial(edge)).text.startswith(f"{made}\n{MENU}")
        await again.type(edge, "9")
        await again.type(edge, "9")
        assert "500.00 for 0712000099: code " in (await again.type(edge, PIN)).text
    assert streets.balance("wanjiku") == paid_once < 950_000


async def test_one_that_can_still_be_stopped_is_offered_for_that(streets: Streets, line: CutLine) -> None:
    streets.town.lead(Leader(streets.town.node, stop_s=60))
    line._client = streets.town.client
    async with streets.edge() as edge:
        await Arkesel(session="s1").journey(edge, *SEND, PIN)
        line.is_cut = False
        again = Arkesel(session="s2")
        assert f"\n99 Stop this payment\n{MENU}" in (await again.dial(edge)).text
        assert (await again.type(edge, "99")).text.startswith("Stopped.")


async def test_a_refusal_that_was_not_heard_is_told(streets: Streets, line: CutLine) -> None:
    async with streets.edge() as edge:
        await Arkesel(session="s1").journey(edge, "1", "0712000002", "9999", PIN)
        line.is_cut = False
        shown = await Arkesel(session="s2").dial(edge)
        assert shown.text.startswith("KES 9,999.00 for Otieno was not paid. Insufficient balance")


async def test_a_pin_that_was_wrong_unheard_leaves_the_next_one(streets: Streets, line: CutLine) -> None:
    async with streets.edge() as edge:
        await Arkesel(session="s1").journey(edge, *FARE, "1111")
        line.is_cut = False
        again = Arkesel(session="s2")
        assert (await again.dial(edge)).text.startswith("Not paid yet: KES 50.00 to 123456.\n99 Continue")
        assert "2 tries left" in (await again.type(edge, "99")).text
        streets.pass_s(3)
        assert (await again.type(edge, PIN)).text.startswith("Paid KES 50.00")
    assert streets.fares == 1


async def test_a_ledger_that_does_not_answer_says_nothing_of_what_was_paid(streets: Streets, line: CutLine) -> None:
    """However long ago that was."""

    async def silent(*_: object) -> None:
        raise UnknownOutcomeError("silent")

    async with streets.edge() as edge:
        await Arkesel(session="s1").journey(edge, *SEND, PIN)
        line.lookup_payment = line.quote = silent  # type: ignore[attr-defined]
        streets.pass_s(300)
        shown = await Arkesel(session="s2").dial(edge)
        assert shown.text.startswith("We still do not know if KES 500.00 for 0712000002 was paid. Do NOT pay it again.")


async def test_sessions_without_a_ledger_leave_nothing_in_memory(streets: Streets, line: CutLine, monkeypatch) -> None:
    """The frames of an error's traceback refer to those of their callers."""

    async def silent(*_: object, **__: object) -> None:
        raise UnknownOutcomeError("silent")

    async def nothing(*_: object) -> None:
        return None

    monkeypatch.setattr(limits, "LIVE_SESSIONS_MAX", 0)
    before = instances_of(PhoneReader)
    async with streets.edge() as edge:
        line.profile, line.screen_reads = silent, SimpleNamespace(dial=nothing, quote=nothing, habits=nothing)
        for wire in (AfricasTalking, Arkesel):
            await wire(session="pays").journey(edge, *SEND, PIN)
    assert instances_of(PhoneReader) <= before


async def test_what_names_no_sum_itself_is_told_in_general(streets: Streets, line: CutLine) -> None:
    """A payment that goes back, by its receipt."""

    async def silent(*_: object) -> None:
        raise UnknownOutcomeError("silent")

    async with streets.edge() as edge:
        line.is_cut = False
        receipt = (await Arkesel(session="s1").journey(edge, *SEND, PIN)).text[-10:]
        line.is_cut = True
        await Arkesel(session="s2").journey(edge, "9", "2", receipt, PIN)
        line.lookup_payment = line.quote = silent  # type: ignore[attr-defined]
        assert (await Arkesel(session="s3").dial(edge)).text.startswith(f"{texts.NOT_KNOWN}\n99 Check again\n")


async def test_a_store_that_was_lost_in_between_leaves_the_last_payments(streets: Streets, line: CutLine) -> None:
    """Each edge has a store of its own here: the second knows nothing of the first."""
    async with streets.edge() as edge:
        await Arkesel(session="s1").journey(edge, *SEND, PIN)
    line.is_cut = False
    streets.pass_s(60)
    async with streets.edge() as edge:
        lately = f"Last payment (09:00): Sent KES 500.00 to Otieno.\n{MENU}"
        assert (await Arkesel(session="s2").dial(edge)).text.startswith(lately)
        assert (await Arkesel(session="s3", msisdn="254712000002").dial(edge)).text.startswith(MENU)
        await Arkesel(session="s4").journey(edge, "1", "0712000003", "100", PIN)  # of this one, more is known
        assert (await AfricasTalking(session="s5").dial(edge)).text.startswith("Last payment (09:01): Sent KES 100.00")
        await Arkesel(session="s7").journey(edge, "9")
        assert (await AfricasTalking(session="s8").dial(edge)).text.startswith(lately)
        streets.pass_s(600)
        assert (await Arkesel(session="s6").dial(edge)).text.startswith(MENU)
