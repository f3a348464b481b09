"""Payments from the phone to billers, banks and other providers, on the real ledger."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace

import httpx
import pytest
from kibubu.rails.v1 import rails_pb2 as pb

from node.ledger.columns import AccountFlag
from node.outputs.feed.events import FeedReader
from tests.service.leader import Leader
from tests.service.one_node import PIN
from tests.service.products.rails.hub import PLAN
from tests.service.products.rails.partner import TOKENS, Partner
from tests.ussd_edge.edge import OPEN
from tests.ussd_edge.phone import CUSTOMER, KES, SmallLedger
from tests.ussd_edge.sms.events import STYLE, WORDS_OF
from tests.ussd_edge.streets import Streets
from tests.ussd_edge.wires import AfricasTalking, Arkesel, Shown, Wire
from ussd_edge.catalogues import load_words
from ussd_edge.menu.answers import Answer, Institution, Rails
from ussd_edge.menu.asks import AskProfile, AskRails
from ussd_edge.menu.layouts import RELEASED
from ussd_edge.menu.payment_texts import partner_name
from ussd_edge.menu.session import run_menu
from ussd_edge.menu.state import Phone
from ussd_edge.menu.texts import LANGUAGES
from ussd_edge.sms.formatting import SmsFormatters
from ussd_edge.sms.messages import messages_of
from ussd_edge.sms.shard_assignment import ShardAssignment
from ussd_edge.store import EmbeddedStore

BILL, BANK = ("18", "1", "12345678901", "500"), ("20", "1", "0000014579", "500")
ABROAD, SETTLE, SHOP = ("12", "+256772000007", "500"), ("11", "4", "500"), "254711000009"
FUNDS_MINOR = 1_000_000


@pytest.fixture
def partner(streets: Streets) -> Partner:
    return streets.town.connect_partner()


@pytest.fixture
async def edge(streets: Streets, partner: Partner) -> AsyncIterator[httpx.AsyncClient]:
    async with streets.edge() as edge:
        yield edge


async def typed(streets: Streets, edge: httpx.AsyncClient, phone: Wire, *inputs: str, dials: bool = True) -> Shown:
    shown = await phone.dial(edge) if dials else None
    for text in inputs:
        streets.pass_s(3)
        shown = await phone.type(edge, text)
    assert shown is not None
    return shown


def texts_of(streets: Streets, shards: int = 1) -> list[str]:
    store, view = streets.town.node.store, streets.town.leader.view
    events = FeedReader(store, view).read(1, 0, store.applied_position, payments=True, transfers=False, notices=True)
    writers, shares = SmsFormatters(WORDS_OF, STYLE), [ShardAssignment(index, shards) for index in range(shards)]
    return [sms.text for one in events.events for share in shares for sms in messages_of(one, writers, share)]


def shown_with(rails: Rails, *inputs: str, numbering: str = "classic") -> str:
    asking = run_menu(inputs, Phone("254712000001", load_words(KES, layout=RELEASED[numbering]), "en", 1_000))
    answers = {AskRails: Answer("ok", rails=rails), AskProfile: Answer("ok", profile=CUSTOMER)}
    try:
        ask = next(asking)
        while True:
            ask = asking.send(answers.get(type(ask)) or SmallLedger()(ask))
    except StopIteration as stop:
        return str(stop.value.text)


def test_only_journeys_with_a_provider_are_offered() -> None:
    one = (Institution("a", "A"),)
    assert "4 Buy airtime" in shown_with(Rails())
    assert "airtime" not in shown_with(Rails(has_airtime=False))
    assert shown_with(Rails(banks=one)).endswith("15 Help\n20 Send to a bank\n0 Exit")
    assert "18 Send a voucher\n19 Pay a utility" in shown_with(Rails(billers=one), numbering="withdraw_second")
    assert ("tokens" in shown_with(Rails(billers=one), "9"), "tokens" in shown_with(Rails(), "9")) == (True, False)
    for keys in (("4",), ("4", "1"), ("18",), ("19",), ("20",)):
        assert shown_with(Rails(has_airtime=False), *keys).startswith("This service is not available today.")


@pytest.mark.parametrize(
    ("given", "shown"),
    [
        ("Ada\n1 Yes", "Ada 1 Yes"),
        ("Dial *123# or see a.example/x", "Dial 123 or see a exam.."),
        ("{amount} O'Neil", "amount O'Neil"),
        ("王小明", ""),
    ],
)
def test_a_partner_s_name_cannot_imitate_our_text(given: str, shown: str) -> None:
    assert partner_name(given) == shown


async def test_a_key_pays_the_bank_that_was_shown_although_the_list_has_changed(
    streets: Streets, edge: httpx.AsyncClient, partner: Partner
) -> None:
    phone = AfricasTalking()
    assert "1 First Bank" in (await typed(streets, edge, phone, "20")).text
    partner.load(PLAN.replace("[banks.first]", '[banks.a]\nname = "New"\npartner = "hub"\ncode = "1"\n[banks.first]'))
    await streets.app.institutions.refresh()
    await typed(streets, edge, phone, *BANK[1:], PIN, dials=False)
    assert [one.bank.code for one in await partner.claim()] == ["000016"]
    assert "1 New" in (await typed(streets, edge, AfricasTalking(session="s2"), "20")).text


@pytest.mark.parametrize("language", LANGUAGES)
async def test_each_confirmation_fits_one_screen_with_a_long_name(
    streets: Streets, partner: Partner, language: str
) -> None:
    partner.name = "Adaeze Chiamaka Okonkwo-Obi"
    async with streets.edge(default_language=language) as edge:
        for number, inputs in enumerate((BILL, BANK, ABROAD)):
            text = (await typed(streets, edge, AfricasTalking(session=f"s{number}"), *inputs)).text
            assert ("Adaeze Chiamaka" in text, "\n98 " in text) == (True, False), text


async def test_the_eleventh_bank_can_be_chosen(streets: Streets, edge: httpx.AsyncClient, partner: Partner) -> None:
    partner.load(PLAN + "".join(f'[banks.b{n}]\nname = "B{n}"\npartner = "hub"\ncode = "{n}"\n' for n in range(3, 30)))
    await streets.app.institutions.refresh()
    assert "at B11?" in (await typed(streets, edge, Arkesel(), "20", "11", *BANK[2:])).text


@pytest.mark.parametrize("wire", [AfricasTalking, Arkesel])
async def test_the_confirmed_name_and_rate_are_paid_by_another_leader_and_edge(
    streets: Streets, partner: Partner, wire: type[Wire]
) -> None:
    store, phone = EmbeddedStore(), wire()
    async with streets.edge(store) as first:
        assert "They get UGX 14,000" in (await typed(streets, first, phone, *ABROAD)).text
        partner.name, partner.rate, now_ns = "Somebody Else", 20, streets.town.leader.now_ns
        streets.town.node.term += 1
        streets.town.lead(Leader(streets.town.node))
        streets.town.leader.now_ns = now_ns
        async with streets.edge(store) as second:
            assert "being processed" in (await typed(streets, second, phone, PIN, dials=False)).text
    assert [(one.wallet.name, one.wallet.receive_minor) for one in await partner.claim()] == [("Ada Obi", 14_000)]


@pytest.mark.parametrize("inputs", [BANK, ABROAD, SETTLE], ids=["bank", "abroad", "settlement"])
@pytest.mark.parametrize("was_paid", [False, True])
async def test_an_edge_without_the_quote_never_pays(
    streets: Streets, edge: httpx.AsyncClient, partner: Partner, inputs: tuple[str, ...], *, was_paid: bool
) -> None:
    till, phone = streets.town.people["till"], AfricasTalking(SHOP) if inputs is SETTLE else AfricasTalking()
    partner.register(till)
    streets.town.node.fund(till, FUNDS_MINOR, streets.town.people["issuance"])
    await typed(streets, edge, phone, *inputs, *[PIN] * was_paid)
    async with streets.edge() as other:
        shown = await (phone.send(other, phone.sent[-1]) if was_paid else phone.type(other, PIN))
    assert len(await partner.claim()) == was_paid
    assert not (was_paid and "othing was paid" in shown.text)


async def test_a_settlement_goes_only_to_the_account_that_was_shown(
    streets: Streets, edge: httpx.AsyncClient, partner: Partner
) -> None:
    till, phone = streets.town.people["till"], AfricasTalking(SHOP)
    streets.town.node.fund(till, FUNDS_MINOR, streets.town.people["issuance"])
    partner.register(till)
    await typed(streets, edge, phone, *SETTLE)
    partner.register(till, "0000014586")
    again = (await typed(streets, edge, phone, PIN, dials=False)).text
    assert ("Nothing was paid." in again, "0000014586" in again, await partner.claim()) == (True, True, [])
    await typed(streets, edge, phone, PIN, dials=False)
    assert [one.bank.account for one in await partner.claim()] == ["0000014586"]


async def test_an_expired_quote_is_shown_again_before_anything_is_paid(
    streets: Streets, edge: httpx.AsyncClient, partner: Partner
) -> None:
    phone = Arkesel()
    await typed(streets, edge, phone, *ABROAD)
    partner.rate = 20
    for number in (2, 3):  # Each dial keeps the dropped session alive.
        streets.pass_s(310)
        phone = Arkesel(session=f"s{number}")
        await typed(streets, edge, phone, "99")
    assert "They get UGX 10,000" in (await typed(streets, edge, phone, PIN, dials=False)).text
    assert await partner.claim() == []


async def test_a_silent_partner_ends_in_nothing_paid_and_delays_no_other_phone(
    streets: Streets, partner: Partner
) -> None:
    gateways = {name: replace(one, answer_ms_max=2_500) for name, one in OPEN.items()}
    async with streets.edge(gateways=gateways) as edge:
        phone = AfricasTalking()
        await typed(streets, edge, phone, "20", "2", "12345678")
        waiting = asyncio.create_task(phone.type(edge, "500"))
        await asyncio.sleep(0)
        assert "Paid" in await streets.buy(AfricasTalking("254712000002", "s2"), edge)
        shown = await waiting
    assert (shown.ends, "Nothing was paid." in shown.text, streets.balance("wanjiku")) == (True, True, FUNDS_MINOR)


async def test_each_token_is_sent_once_and_whole_by_any_number_of_shards(
    streets: Streets, edge: httpx.AsyncClient, partner: Partner
) -> None:
    await typed(streets, edge, AfricasTalking(), *BILL, PIN)
    await partner.report()
    await partner.report()
    for shards in (1, 3):
        assert [sum(token in text for text in texts_of(streets, shards)) for token in TOKENS] == [1, 1]
    assert any("Ksh500.00 sent to Power prepaid for account 12345678901" in text for text in texts_of(streets))


@pytest.mark.parametrize(
    ("inputs", "outcomes", "sentence"),
    [
        (BANK, [], "to Ada Obi is in progress"),
        (BANK, [pb.OUTCOME_SETTLED], "Confirmed. Ksh500.00 sent to Ada Obi for account 0000014579"),
        (ABROAD, [pb.OUTCOME_SETTLED], "sent to Ada Obi +256772000007, who gets USh14,000"),
        (BANK, [pb.OUTCOME_FAILED], "to Ada Obi was not completed. The money is back"),
        (BANK, [pb.OUTCOME_SETTLED, pb.OUTCOME_REVERSED], "to Ada Obi was reversed. The money is back"),
    ],
)
async def test_the_last_sms_gives_the_state(
    streets: Streets,
    edge: httpx.AsyncClient,
    partner: Partner,
    inputs: tuple[str, ...],
    outcomes: list[int],
    sentence: str,
) -> None:
    await typed(streets, edge, AfricasTalking(), *inputs, PIN)
    for outcome in outcomes:
        await partner.report(outcome)
    assert sentence in texts_of(streets)[-1]


async def test_incoming_money_is_announced_only_if_it_was_credited(streets: Streets, partner: Partner) -> None:
    before = len(texts_of(streets))
    await partner.pay_in("0712000002", payer_name="Ada.\nCall +1 555")
    await partner.pay_in("0712999999", reference="REF-2")
    streets.town.node.set_flags(streets.town.people["otieno"], AccountFlag.FROZEN)
    await partner.pay_in("0712000002", reference="REF-3")
    (text,) = texts_of(streets)[before:]
    assert "You have received Ksh500.00 from Ada Call 1 555 0000014579" in text
