"""Nobody comes to harm, every harm would be noticed, and no journey is longer than M-Pesa's."""

from __future__ import annotations

from dataclasses import replace

import pytest
from msgspec import structs

from tests.ussd_edge.people.days import CALM, HASTY, WORDS_OF, Setting, day_in, seeded_day, swept_day
from tests.ussd_edge.people.errands import ERRANDS
from tests.ussd_edge.people.judge import Harm
from tests.ussd_edge.people.line import Mishap
from tests.ussd_edge.people.person import Temper
from ussd_edge.ledger.payments import PaymentAnswers
from ussd_edge.menu.paging import View

AT_THE_PIN = 4  # of a send: the dialling is request 0
RECEIPT_LOST = {AT_THE_PIN: Mishap.SCREEN_LOST}
SWEPT = ("send", "abroad instead", "send and stop", "send and be asked", "deposit", "change PIN", "give back", "bill")
FOUND = {
    "a second try drops, and reads as not paid": (
        "send", Temper(hurries=0.7, gives_up=1), RECEIPT_LOST | {2 * AT_THE_PIN: Mishap.INPUT_LOST},
    ),
    "Exit loses an unknown outcome": ("send", Temper(starts_over=1), {AT_THE_PIN: Mishap.CALL_LOST}),
    "a wrong number loses the list of requests": ("pay a request", Temper(mistypes=0.4), {}),
    "a shop asks twice": ("ask for payment", CALM, {5: Mishap.SCREEN_LOST}),
}  # fmt: skip


@pytest.mark.parametrize("seed", range(6))
async def test_a_seeded_day_harms_nobody(seed: int) -> None:
    visits = await seeded_day(seed)
    for visit in visits:
        assert visit.harm is None, str(visit)
    assert sum(visit.is_done for visit in visits) > len(visits) * 3 / 4


@pytest.mark.parametrize(("seed", "name"), list(enumerate(SWEPT)))
async def test_the_line_drops_at_each_step(seed: int, name: str) -> None:
    for visit in await swept_day(seed, [name]):
        assert visit.harm is None, str(visit)
        assert visit.is_done or ERRANDS[name].stops, str(visit)


@pytest.mark.parametrize("story", list(FOUND))
async def test_what_once_did_harm_does_none(story: str) -> None:
    async with day_in(Setting()) as day:
        for seed in range(6):
            visit = await day.visit(*FOUND[story], seed)
            assert visit.harm is None, str(visit)


@pytest.mark.parametrize("language", list(WORDS_OF))
async def test_no_journey_takes_more_inputs_than_with_m_pesa(language: str) -> None:
    """On the smallest screen. A menu's keys work on each of its pages, so only other screens have to be turned."""
    async with day_in(Setting(septets_max=120, language=language)) as day:
        for name, errand in ERRANDS.items():
            if errand.mpesa_inputs:
                visit = await day.visit(name, CALM, {})
                assert visit.is_done, str(visit)
                assert visit.inputs <= errand.mpesa_inputs, str(visit)


async def _forgotten(*_: object) -> None: ...


def _paying(**otherwise: object) -> object:
    """Quotes what was typed and pays something else, without binding the payment to the quoted account."""
    pay = PaymentAnswers._pay

    def planted(self, ask, **more):
        offer = ask.offer and structs.replace(ask.offer, payee_account=0)
        return pay(self, replace(ask, order=structs.replace(ask.order, **otherwise), offer=offer), **more)

    return planted


PLANTED = {
    "a PIN answers the question": (Harm.TWICE, "menu.answers.Offer.asks_again", False, HASTY),
    "another payee": (Harm.NOT_SHOWN, "ledger.payments.PaymentAnswers._pay", _paying(payee="0712000003"), CALM),
    "another amount": (Harm.NOT_SHOWN, "ledger.payments.PaymentAnswers._pay", _paying(amount_minor=120_100), CALM),
    "no prompt": (Harm.STUCK, "menu.state.MenuState.asking", lambda at, *_: View(("Kibubu",), at.words.back), CALM),
    "no news": (Harm.UNSURE, "session_memory.DroppedSessions.before", _forgotten, CALM),
    "false news": (Harm.MISLED, "menu.payment_texts.recap_of", lambda *_: "Nothing was paid.", Temper(gives_up=1)),
    "any four digits are an amount": (Harm.PIN_SHOWN, "menu.paying._ROUND_UNITS", 1, HASTY),
}


@pytest.mark.parametrize("fault", list(PLANTED))
async def test_a_planted_fault_is_found(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    harm, target, planted, temper = PLANTED[fault]
    errand, mishaps = ("send too much first", {}) if harm is Harm.PIN_SHOWN else ("send", RECEIPT_LOST)
    async with day_in(Setting()) as day:
        assert (await day.visit(errand, temper, mishaps)).harm is None
        monkeypatch.setattr(f"ussd_edge.{target}", planted)
        visit = await day.visit(errand, temper, mishaps)
    assert visit.harm is harm, str(visit)
