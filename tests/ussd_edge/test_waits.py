"""Screens and SMS say when waiting money is available, and the payer can cancel a payment that waits."""

import pytest

from tests.service.one_node import PIN
from tests.service.waiting import make_payments_wait
from tests.ussd_edge.test_rails import BANK, texts_of, typed
from tests.ussd_edge.wires import AfricasTalking
from ussd_edge.menu import journeys
from ussd_edge.menu.layouts import CLASSIC
from ussd_edge.menu.texts import LANGUAGES

UNTIL, RECIPIENT = "26/11 09:01", "254712000002"


@pytest.fixture
def partner(streets):
    partner = streets.town.connect_partner()
    make_payments_wait(streets.town.node)
    return partner


@pytest.mark.parametrize("language", LANGUAGES)
async def test_each_screen_shows_the_time_on_its_only_page(streets, partner, language):
    sessions = [
        (AfricasTalking(session="a"), ("1", "0712000002", "5000")),
        (AfricasTalking(session="b"), BANK),
        (AfricasTalking(session="c", msisdn=RECIPIENT), CLASSIC.keys_to(journeys.BALANCE)),
        (AfricasTalking(session="d", msisdn=RECIPIENT), ("1", "0712000001", "12000")),
    ]
    async with streets.edge(default_language=language) as edge:
        for phone, inputs in sessions:
            text = (await typed(streets, edge, phone, *inputs, PIN)).text
            assert (UNTIL in text, "\n98 " in text) == (True, False), text
    _, sent, _, received, waiting, _ = texts_of(streets)
    assert "Otieno cannot use this Ksh5,000.00 before 26/11 9:01 AM." in sent
    assert "only after 26/11 9:01 AM." in received
    assert "waits until 26/11 9:01 AM. To cancel, dial" in waiting


async def test_payer_cancels_a_day_after_ignoring_the_warning(streets, partner):
    make_payments_wait(streets.town.node, warns=True)
    async with streets.edge() as edge:
        assert UNTIL in (await typed(streets, edge, AfricasTalking(), *BANK, PIN, "2")).text
        streets.pass_s(86_400)
        listed = await typed(
            streets, edge, phone := AfricasTalking(session="b"), *CLASSIC.keys_to(journeys.STOP_A_PAYMENT)
        )
        stopped = await typed(streets, edge, phone, listed.text.split("\n")[1].split(":")[0], dials=False)
    assert stopped.text.startswith("Stopped. KES 500.00 for 0000014579 is back in your account.")
    streets.pass_s(86_401)
    assert await partner.claim() == []
    assert "The money is back in your account." in texts_of(streets)[-1]
