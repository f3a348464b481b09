"""With `refuse_dialled_pin`, gateways that send all inputs cannot pay by one dialled code either."""

from __future__ import annotations

import pytest

from tests.service.one_node import PIN
from tests.ussd_edge.test_steps import Down
from tests.ussd_edge.wires import AfricasTalking, Safaricom, replay
from ussd_edge.limits import RESUME_S_MAX
from ussd_edge.menu import texts

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler
SESSIONS = [(AfricasTalking, "s1"), (AfricasTalking, "ATUid_" + "0" * 32), (Safaricom, "77")]


@pytest.mark.parametrize(("wire", "session"), SESSIONS)
@pytest.mark.parametrize(
    "tail", ["2*123456*50*2468", "2*x*123456*50*2468", "2*1*123456*50*2468", "5*00*2*123456*50*2468"]
)
async def test_a_first_request_with_a_pin_pays_nothing(streets, wire, session, tail):
    async with streets.edge(refuse_dialled_pin=True) as edge:
        phone = wire(session=session)
        assert (await phone.dial(edge, tail)).text == texts.LOST  # the new store may have missed the session's start
        streets.pass_s(RESUME_S_MAX)
        assert (await replay(phone, edge, phone.sent[-1])).text == texts.PIN_DIALLED
    assert streets.fares == 0


@pytest.mark.parametrize(("wire", "session"), SESSIONS)
async def test_a_code_up_to_the_pin_and_a_retry_of_the_pin_still_work(streets, wire, session):
    async with streets.edge(refuse_dialled_pin=True) as edge:
        phone = wire(session=session)
        assert texts.PIN in (await phone.dial(edge, "2*123456*50")).text
        paid = await phone.type(edge, PIN)
        assert paid.text.startswith("Paid")
        assert (await replay(phone, edge, phone.sent[-1])).text == paid.text
    assert streets.fares == 1


async def test_payments_go_on_while_the_store_is_down(streets):
    async with streets.edge(Down(), refuse_dialled_pin=True) as edge:
        assert (await AfricasTalking().journey(edge, "2", "123456", "50", PIN)).text.startswith("Paid")


@pytest.mark.parametrize(("wire", "session"), SESSIONS)
async def test_a_retry_after_an_outage_of_the_store_is_not_told_that_nothing_was_paid(streets, wire, session):
    phone = wire(session=session)
    async with streets.edge(refuse_dialled_pin=True) as edge, streets.edge(Down(), refuse_dialled_pin=True) as cut_off:
        await wire(session="earlier").dial(edge)
        streets.pass_s(RESUME_S_MAX)
        assert (await phone.journey(cut_off, "2", "123456", "50", PIN)).text.startswith("Paid")
        assert (await replay(phone, edge, phone.sent[-1])).text == texts.LOST
    assert streets.fares == 1


async def test_a_session_number_that_comes_again_is_asked_whether_to_pay_again(streets):
    async with streets.edge() as edge:
        for fares in (1, 2):
            assert (await streets.buy(AfricasTalking(session="s1"), edge)).startswith("Paid")
            assert streets.fares == fares
            streets.pass_s(20)
