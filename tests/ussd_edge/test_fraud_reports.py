"""Reporting fraud by phone, on the real ledger."""

from __future__ import annotations

import itertools
import re

import pytest
from kibubu.fraud_reports.v1.fraud_reports_pb2 import ReportFraudResponse

from kibubu_client import NotAppliedError, UnknownOutcomeError
from node.service.payments.fraud_reports import reports_since
from tests.service.one_node import PIN
from tests.service.products.rails.hub import PLAN
from tests.ussd_edge.phone import KES
from tests.ussd_edge.test_menu_config import STANDARD
from tests.ussd_edge.test_rails import typed
from tests.ussd_edge.wires import WIRES, AfricasTalking
from ussd_edge.catalogues import load_words
from ussd_edge.menu import texts
from ussd_edge.menu.answers import Answer, Rails
from ussd_edge.menu.session import run_menu
from ussd_edge.menu.state import Phone

WANJIKU, OTIENO, BORROWED = "254712000001", "254712000002", "254799000002"
SCAM, TAKEOVER = ("22", "1"), ("22", "2")
BLOCKED = "Report 1 received. The account is blocked. Call us: 234."
SESSIONS = map(str, itertools.count())


@pytest.fixture
async def edge(streets):
    streets.town.offer_registration()
    body = b'currency = "KES"\neffective = 2020-01-01T00:00:00Z'
    key = "KES/2020-01-01T00:00:00Z"
    streets.town.node.command(put_document={"kind": "protection", "key": key, "body": body, "author": "amina"})
    streets.town.connect_partner()
    async with streets.edge() as edge:
        yield edge


async def dial(edge, *inputs, msisdn=WANJIKU):
    return (await AfricasTalking(msisdn, next(SESSIONS)).journey(edge, *inputs)).text


def disputed(streets):
    return [one.disputed_minor for one in reports_since(streets.town.node.store, 0)]


async def test_nothing_is_offered_without_the_setting(streets):
    streets.town.connect_partner()
    async with streets.edge(layout=STANDARD) as edge:
        assert "fraud" not in await dial(edge, "5") + await dial(edge, msisdn=BORROWED)
        assert "not available" in await dial(edge, "96", "1")


@pytest.mark.usefixtures("edge")
async def test_standard_menu_offers_it_to_customers_and_strangers(streets):
    async with streets.edge(layout=STANDARD) as edge:
        assert "\n8 Report fraud\n" in await dial(edge, "5")
        assert "\n96 Report fraud\n" in await dial(edge, msisdn=BORROWED)


@pytest.mark.parametrize(("which", "amount"), [("1", 50), ("123 456", 50), ("+254 712 000002", 70), ("receipt", 70)])
async def test_scam_from_the_own_phone_holds_one_payment_and_does_not_block(streets, edge, which, amount):
    receipt = re.search("[A-Z0-9]{10}", await dial(edge, "1", OTIENO, "70", PIN))[0]
    await dial(edge, "2", "123456", "50", PIN)
    # A payee who was not paid is asked for again, and five digits are not tried as an ID number.
    shown = await dial(edge, *SCAM, "1", "888880", PIN, which.replace("receipt", receipt.lower()), "24680", PIN)
    assert shown == f"Report 1 received. KES {amount}.00 is on hold while we check. Call us: 234."
    assert "Your balance" in await dial(edge, "5", PIN)


async def test_last_payment_includes_the_days_other_payments_to_the_payee(streets, edge):
    for amount in "400", "70":
        await dial(edge, "1", OTIENO, amount, PIN)
    assert (await dial(edge, *SCAM, "1", "1", PIN)).startswith("Report 1 received. KES 470.00 is on hold")
    assert disputed(streets) == [470_00]


async def test_total_is_shown_if_only_a_part_is_held(streets, edge):
    client, report_fraud = streets.town.client, streets.town.client.report_fraud

    async def hold_less(request):
        response = await report_fraud(request)
        response.held_minor = 20_00
        return response

    client.report_fraud = hold_less
    await dial(edge, "1", OTIENO, "70", PIN)
    assert "Total KES 70.00. KES 20.00 is on hold" in await dial(edge, *SCAM, "1", "1", PIN)


@pytest.mark.parametrize("wire", WIRES)
async def test_unregistered_phone_reports_a_takeover_and_sees_no_amount(streets, edge, wire):
    await dial(edge, "1", OTIENO, "70", PIN)
    streets.pass_s(2 * 3_600)
    await dial(edge, "2", "123456", "50", PIN)
    asked = await typed(streets, edge, phone := wire(BORROWED), *TAKEOVER, "0712000001", "1", "1357")
    assert asked.text.startswith("Wrong PIN. 2 tries left.\nThis blocks 0712000001 ")
    assert (await typed(streets, edge, phone, PIN, dials=False)).text == BLOCKED
    assert (disputed(streets), streets.fares) == ([50_00], 0)


@pytest.mark.parametrize("wire", WIRES)
async def test_phone_without_an_account_is_asked_again_at_once_for_a_malformed_number(streets, edge, wire):
    asked = await typed(streets, edge, phone := wire(BORROWED), *TAKEOVER, "1")
    assert asked.text.startswith("Invalid phone number.\nEnter YOUR phone number")
    assert (await typed(streets, edge, phone, WANJIKU, "1", PIN, dials=False)).text == BLOCKED


async def test_no_screen_before_the_pin_shows_whether_a_number_has_an_account(edge):
    known, unknown = [await dial(edge, *SCAM, one, "1", msisdn=BORROWED) for one in (WANJIKU, "254799000003")]
    assert known.replace("0712000001", "0799000003") == unknown


async def test_block_leads_to_a_report_with_the_same_pin(streets, edge):
    await dial(edge, "1", OTIENO, "70", PIN)
    assert (await dial(edge, "14", WANJIKU, PIN, msisdn=BORROWED)).endswith("Dial again and enter 22.")
    guesses = await dial(edge, *TAKEOVER, WANJIKU, "1", "1357", "1358", "1359", PIN, msisdn=OTIENO)
    assert guesses.startswith("That PIN cannot be used.")
    assert await dial(edge, *TAKEOVER, WANJIKU, "1", PIN, msisdn=BORROWED) == BLOCKED
    assert disputed(streets) == [70_00]
    assert "is blocked" in await dial(edge)


async def test_another_phone_gets_no_more_guesses_at_a_locked_pin(edge):
    await dial(edge, "5", "1357", "1358", "1359")
    assert (await dial(edge, *TAKEOVER, WANJIKU, "1", PIN, msisdn=BORROWED)).startswith("That PIN cannot be used.")


@pytest.mark.parametrize("wire", WIRES)
async def test_another_phone_corrects_a_mistyped_payee(streets, edge, wire):
    await dial(edge, "1", OTIENO, "70", PIN)
    asked = await typed(streets, edge, phone := wire(BORROWED), *SCAM, WANJIKU, "0712000020", PIN)
    assert asked.text.startswith("The account is blocked. No such payment")
    assert (await typed(streets, edge, phone, "0712-000-002", PIN, dials=False)).text == BLOCKED
    assert disputed(streets) == [70_00]


@pytest.mark.parametrize("number", ["ab00014579", "0001-4579"])
async def test_bank_account_is_reported_as_it_was_typed(streets, edge, number):
    streets.town.client.partner.load(PLAN.replace('nuban_code = "011"', ""))
    await typed(streets, edge, AfricasTalking(), "20", "1", number, "500", PIN)
    await dial(edge, *SCAM, "1", number, PIN)
    assert disputed(streets) == [500_00]


async def test_id_number_replaces_a_locked_pin(edge):
    new = "254722000001"
    await dial(edge, "10", "4", new, "Ama Mensah", "1", "23456789", "31121990", PIN, msisdn="254711000001")
    await dial(edge, "23456789", "7391", "7391", msisdn=new)
    assert "blocks" not in await dial(edge, *SCAM, "1", "1", msisdn=new)
    phone = AfricasTalking(new)
    assert "cannot be used.\nThis blocks" in (await phone.journey(edge, *SCAM, "1", "1", "1357", "1358", "1359")).text
    assert (await phone.type(edge, "23456780")).text.startswith("ID number not accepted.")
    assert (await phone.type(edge, "23456789")).text == BLOCKED


async def test_report_beyond_the_limit_says_that_it_only_blocked(streets, edge):
    for amount in "50", "60":
        await dial(edge, "2", "123456", amount, PIN)
        await dial(edge, *TAKEOVER, "1", "1", PIN)
        streets.town.node.set_pin(next(reports_since(streets.town.node.store, 0)).account, PIN)
    last = await dial(edge, *TAKEOVER, WANJIKU, "2", PIN, msisdn=BORROWED)
    assert last == "The report was NOT made. You have made too many reports. The account is blocked. Call us: 234."


@pytest.mark.parametrize(("error", "text"), [(NotAppliedError, "was NOT made"), (UnknownOutcomeError, "do not know")])
async def test_gateways_retry_after_a_failure_reports_once(streets, edge, error, text):
    client, phone = streets.town.client, AfricasTalking()

    async def fail_once(request):
        del client.report_fraud
        if error is UnknownOutcomeError:
            await client.report_fraud(request)
        raise error("no leader")

    client.report_fraud = fail_once
    assert text in (await phone.journey(edge, *TAKEOVER, "1", "2", PIN)).text
    assert (await phone.type(edge, phone.inputs.pop())).text == BLOCKED
    assert disputed(streets) == [0]


@pytest.mark.parametrize("language", texts.LANGUAGES)
def test_every_screen_is_one_page(language):
    phone = Phone(WANJIKU, load_words(KES, customer_care="0800720234"), language)
    rails, most = Rails(products=frozenset({"fraud_reports"})), 250_000_00
    result = ReportFraudResponse(
        number=123_456, is_blocked=True, disputed_minor=most, cancelled_minor=most, held_minor=most
    )
    statuses = "ok", "pin_wrong", "pin_locked", "id_number_wrong", "nothing_to_report", "too_many_reports"
    for status, kind, count in itertools.product(statuses, (SCAM, TAKEOVER), range(1, 6)):
        asking = run_menu((*kind, OTIENO, "1", PIN)[:count], phone)
        next(asking)
        with pytest.raises(StopIteration) as stop:  # noqa: PT012
            while True:
                asking.send(Answer(status, tries_left=2, rails=rails, response=result))
        assert "\n98 " not in stop.value.value.text
