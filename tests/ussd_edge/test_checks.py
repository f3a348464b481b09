"""Identity checks, scam warnings and own limits from the phone, on the real ledger."""

from __future__ import annotations

import pytest

from node.service.accounts.customer_records import CUSTOMER, Customer, Identity
from tests.service.one_node import PIN
from tests.service.payments.test_checks import CHECKS, LIMITS, protect
from tests.ussd_edge.test_rails import texts_of, typed
from tests.ussd_edge.wires import AfricasTalking, Arkesel

pytestmark = pytest.mark.parametrize("wire", [AfricasTalking, Arkesel])
WITHDRAW, SEND, LIMIT = ("7", "20001", "500", PIN), ("1", "0712000002", "500", PIN), ("9", "14")
CUSTOMERS, AGENTS = "254712000001", "254711000001"


async def walk(streets, wire, settings, *sessions):
    """Check each session's last screen, and return all SMS."""
    streets.town.connect_partner()
    protect(streets.town.node, settings)
    async with streets.edge() as edge:
        for at, (number, inputs, expected) in enumerate(sessions):
            assert expected in (await typed(streets, edge, wire(number, session=f"s{at}"), *inputs)).text
    return "\n".join(texts_of(streets, shards=3))


async def test_the_agent_checks_the_id_and_is_told_to_pay_once(streets, wire):
    customer = Customer(b"r", "", "W K", Identity("passport", "AK345678", "1990-01-01"), 0, 0)
    streets.town.node.command(put_document=CUSTOMER.put(streets.town.people["wanjiku"], customer).put_document)
    texts = await walk(
        streets, wire, CHECKS,
        (CUSTOMERS, WITHDRAW, "Show your ID"),
        (AGENTS, ("10", "6", CUSTOMERS, "AK345679", PIN), "Do not pay out"),
        (AGENTS, ("10", "6", CUSTOMERS, "ak345678", PIN), "The ID matches"),
        (CUSTOMERS, WITHDRAW, "Collect KES 500.00"),
    )  # fmt: skip
    assert [texts.count(one) for one in ("not withdrawn", "First check the ID", "Pay out")] == [1, 1, 1]


async def test_a_voucher_waits_where_cash_would_need_an_id(streets, wire):
    vouchers = [(CUSTOMERS, ("8", "0799000001", amount, PIN), "Withdrawal code") for amount in ("300", "200")]
    texts = await walk(streets, wire, "id_check_from_minor = 50_000\nwait_h = 48", *vouchers)
    assert {"200.00" in one for one in texts.split("\n") if "26/11" in one} == {True}


async def test_a_warning_stays_on_the_screen_until_it_is_answered(streets, wire):
    texts = await walk(
        streets, wire, CHECKS,
        (CUSTOMERS, (*SEND, "7"), "This may be a scam"),
        (CUSTOMERS, ("99",), "This may be a scam"),
        (CUSTOMERS, (*SEND, "0"), "Nothing was paid"),
        (CUSTOMERS, (*SEND, "2"), "Sent KES 500.00"),
    )  # fmt: skip
    assert texts.count("You have received") == 1


async def test_a_limit_is_set_met_and_removed(streets, wire):
    texts = await walk(
        streets, wire, LIMITS,
        (CUSTOMERS, (*LIMIT, "1", PIN), "no limit"),
        (CUSTOMERS, (*LIMIT, "2", "400", PIN), "Your limit: KES 400.00."),
        (CUSTOMERS, (*LIMIT, "3", PIN), "Your limit: KES 400.00. From "),
        (CUSTOMERS, SEND, "KES 400.00 is left"),
    )  # fmt: skip
    assert (texts.count("limit was set"), texts.count("limit rises")) == (1, 1)
