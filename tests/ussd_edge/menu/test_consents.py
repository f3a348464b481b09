"""A phone allows and cancels, through the client and a node's real service."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import httpx
import pytest
from kibubu.business.v1.accounts_pb2 import Consent
from kibubu.business.v1.operations_pb2 import PURPOSE_INTERNATIONAL, PURPOSE_WITHDRAWAL, Submission
from kibubu.consents.v1.consents_pb2 import DUE_DAY_LAST_FRIDAY
from prometheus_client import CollectorRegistry

from node.ledger.columns import AccountKind
from node.outputs.feed.events import FeedReader
from tests.api_edge.running import Api, running_api
from tests.service.one_node import PIN
from tests.service.operations.instruments import CODE, LINK, MANDATE, asking
from tests.service.operations.shop import pay
from tests.service.town import UGX
from tests.ussd_edge import wires
from tests.ussd_edge.edge import KEY, OPEN, serving
from ussd_edge.app import EdgeSettings, UssdApp
from ussd_edge.catalogues import load_sentences
from ussd_edge.limits import SCREEN_SEPTETS_MIN
from ussd_edge.menu.texts import LANGUAGES
from ussd_edge.septets import length
from ussd_edge.sms.formatting import SmsFormatters, Style
from ussd_edge.sms.messages import messages_of
from ussd_edge.store import EmbeddedStore

ALLOW, CANCEL = ("9", "11", "1"), ("9", "11", "2")


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    async with running_api(tmp_path) as running:
        yield running


@pytest.fixture
async def edge(api: Api) -> AsyncIterator[httpx.AsyncClient]:
    settings = EdgeSettings("KES", wires.CODE, OPEN, KEY, 10_000)
    async with serving(UssdApp(lambda: api.phone, EmbeddedStore, settings, CollectorRegistry())) as http:
        yield http


async def ask(api: Api, kind: int, **terms: Any) -> Consent:
    submission = Submission(credential=api.credential, idempotency_key="1", order=asking(api.customer, kind, **terms))
    return (await api.business.operations.submit_all([submission]))[0].operation.consent


async def test_a_mandate_is_read_allowed_and_cancelled(api: Api, edge: httpx.AsyncClient) -> None:
    await ask(api, MANDATE, amount_max_minor=50_000, frequency={"months": 1}, payments_max=12)
    first, second, third = (wires.AfricasTalking(session=name, msisdn=api.customer.phone) for name in "abc")
    assert (await first.journey(edge, *ALLOW)).text.startswith(
        "101: Till 15 500.00 (new)\nEnter a number from the list"
    )
    assert (await first.type(edge, "101")).text.startswith(
        "Till 15 700015 may take up to KES 500.00 each time without your PIN, plus the fee. "
        "Monthly from 24/11/2026. Payments: at most 12.\nAllow it?\nEnter PIN"
    )
    assert (await first.type(edge, "1111")).text.startswith("Wrong PIN. 2 tries left.")
    assert (await first.type(edge, PIN)).text == "Permission given. You can cancel it under My account."
    assert "Cancel it?\n1 Yes" in (await second.journey(edge, *CANCEL, "101")).text
    assert (await second.type(edge, "1")).text == "Done. The business has no such permission now."
    assert (await third.journey(edge, *CANCEL)).text == "No business has your permission."


async def test_only_the_pin_shows_a_code(api: Api, edge: httpx.AsyncClient) -> None:
    code = (await ask(api, CODE)).code
    for session in "ab":
        phone = wires.Arkesel(session=session, msisdn=api.customer.phone)
        assert code not in (await phone.dial(edge)).text
        for key in (*ALLOW, "101"):
            shown = await phone.type(edge, key)
        assert "may take ANY amount once" in shown.text
        assert code in (await phone.type(edge, PIN)).text


async def test_the_longest_terms_are_shown_whole_on_the_smallest_screen(api: Api, edge: httpx.AsyncClient) -> None:
    await ask(
        api, LINK, may_pull=True, may_read=True, amount_max_minor=10**8, frequency={"days": 14}, end_date="2030-01-31"
    )
    for key in range(1, len(LANGUAGES) + 1):
        phone = wires.Nalo(session=f"s{key}", msisdn=api.customer.phone)
        pages = [(await phone.journey(edge, "6", str(key), *ALLOW, "101")).text]
        while "\n98 " in pages[-1]:
            pages.append((await phone.type(edge, "98")).text)
        assert max(map(length, pages)) <= SCREEN_SEPTETS_MIN
        assert all(term in " ".join(pages) for term in ("1,000,000.00", "14", "31/01/2030"))


async def test_no_second_pin_is_asked_for_a_request_that_had_one_try(api: Api, edge: httpx.AsyncClient) -> None:
    submission = Submission(credential=api.credential, idempotency_key="1", order=pay(api.customer, api.shop))
    await api.business.operations.submit_all([submission])
    shown = await wires.AfricasTalking(msisdn=api.customer.phone).journey(edge, "9", "3", "1", "1111")
    assert (shown.text, shown.ends) == ("Wrong PIN. 2 tries left. The request has expired. Nothing was paid.", True)


async def test_a_request_says_what_it_is_and_who_asks(api: Api, edge: httpx.AsyncClient) -> None:
    (friend,), (cousin,) = api.town.parties([AccountKind.CUSTOMER]), api.town.parties([AccountKind.CUSTOMER], UGX)
    transfer = "Request from Till 15 700015.\nSend KES 150.00 to Customer", "Sent KES 150.00 to Customer"
    for number, order, (question, done) in (
        (
            "1",
            pay(api.customer, api.agent, purpose=PURPOSE_WITHDRAWAL),
            ("Withdraw KES 150.00 from", "Collect KES 150.00"),
        ),
        ("2", pay(api.customer, friend), transfer),
        ("3", pay(api.customer, cousin, purpose=PURPOSE_INTERNATIONAL, payee_currency="UGX"), transfer),
    ):
        await api.business.operations.submit_all(
            [Submission(credential=api.credential, idempotency_key=number, order=order)]
        )
        phone = wires.AfricasTalking(session=number, msisdn=api.customer.phone)
        assert question in (await phone.journey(edge, "9", "3", number)).text
        assert done in (await phone.type(edge, PIN)).text


@pytest.mark.parametrize(
    ("reference", "shown"),
    [
        ("METER-4711", "METER-4711"),
        ("WATER-202621146653457", "WATER-202621146653457"),
        ("A" * 100 + "-4711", "A" * 15 + ".." + "A" * 10 + "-4711"),
    ],
)
async def test_the_account_is_shown_in_sms_list_question_and_receipt(
    api: Api,
    edge: httpx.AsyncClient,
    reference: str,
    shown: str,
) -> None:
    order, store = pay(api.customer, api.paybill, reference=reference), api.town.node.store
    await api.business.operations.submit_all([Submission(credential=api.credential, idempotency_key="1", order=order)])
    phone = wires.AfricasTalking(session="a", msisdn=api.customer.phone)
    assert f"{reference[-4:]}\n" in (await phone.journey(edge, "9", "3")).text
    assert f" for {shown}?" in (await phone.type(edge, "1")).text
    assert f" for {shown}." in (await phone.type(edge, PIN)).text
    page = FeedReader(store, api.leader.view).read(
        1, 0, store.applied_position, payments=True, transfers=False, notices=True
    )
    writers = SmsFormatters(load_sentences(), Style())
    request, receipt, billers = (sms.text for event in page.events for sms in messages_of(event, writers))
    assert (f"for {shown}." in request, f"account {shown} " in receipt, f"for {shown} " in billers) == (
        True,
        True,
        True,
    )


async def test_a_mandate_for_last_fridays_shows_its_first_due_day(api: Api, edge: httpx.AsyncClient) -> None:
    await ask(api, MANDATE, start_date="2026-12-01", frequency={"months": 1, "due_day": DUE_DAY_LAST_FRIDAY})
    phone = wires.AfricasTalking(session="a", msisdn=api.customer.phone)
    assert (
        "Monthly from 25/12/2026. Due in the last week of the month." in (await phone.journey(edge, *ALLOW, "101")).text
    )
