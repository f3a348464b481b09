"""A payment in a currency without cents, from the menu to the books and to the SMS: the same shillings everywhere."""

from __future__ import annotations

import pytest

from node.ledger.columns import AccountKind
from node.outputs.feed.events import FeedReader
from node.payments.tariffs import DatedTariffs, tariff_of
from node.storage.tariff_files import SAMPLE_FOLDER
from tests.service.leader import Leader
from tests.service.one_node import PIN
from tests.ussd_edge.streets import Streets
from tests.ussd_edge.wires import AfricasTalking
from ussd_edge.catalogues import load_sentences
from ussd_edge.sms.formatting import SmsFormatters, Style
from ussd_edge.sms.messages import messages_of

NAKATO, MUKASA, UGANDA = "256772000001", "256772000002", 800


@pytest.fixture
async def uganda(streets: Streets, monkeypatch: pytest.MonkeyPatch) -> Streets:
    sample = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_bytes()
    body = sample.replace(b'currency = "KES"', b'currency = "UGX"').replace(b"ledger = 404", b"ledger = 800")
    monkeypatch.setattr("tests.service.leader.tariffs_with_stop", lambda _: DatedTariffs.of([tariff_of(body, "ug")]))
    node, people = streets.town.node, streets.town.people
    for name, kind in (("fees", AccountKind.FEE_REVENUE), ("excise", AccountKind.EXCISE_DUTY)):
        node.account("system", f"UGX/{name}", kind=kind, ledger=UGANDA)
    people["mukasa"] = node.account("msisdn", MUKASA, name="Mukasa", ledger=UGANDA)
    node.set_pin(people["nakato"], PIN)
    node.fund(people["nakato"], 100_000, node.store.account_by_handle(UGANDA, "system", "UGX/issuance"), ledger=UGANDA)
    streets.town.lead(Leader(node))
    return streets


async def test_screen_charge_and_sms_agree(uganda: Streets) -> None:
    async with uganda.edge(currency="UGX") as edge:
        phone = AfricasTalking(msisdn=NAKATO)
        refused = await phone.journey(edge, "1", MUKASA, "500.50")
        assert refused.text.startswith("Invalid amount. Enter e.g. 5000, without cents.\nEnter amount in UGX")
        assert (await phone.type(edge, "5000")).text.startswith(
            "Send UGX 5,000 to Mukasa 0772000002? Fee UGX 57.\nEnter PIN"
        )
        done = await phone.type(edge, PIN)
    assert done.text.startswith("Sent UGX 5,000 to Mukasa. Fee 57. Balance 94,943. ")
    assert (uganda.balance("nakato"), uganda.balance("mukasa")) == (94_943, 5_000)
    store, view = uganda.town.node.store, uganda.town.leader.view
    page = FeedReader(store, view).read(1, 0, store.applied_position, payments=True, transfers=False)
    told = [sms.text for event in page.events for sms in messages_of(event, SmsFormatters(load_sentences(), Style()))]
    assert "Confirmed. USh5,000 sent to Mukasa 0772000002 on " in told[-2]
    assert "New Kibubu balance is USh94,943. Transaction cost, USh57." in told[-2]
    assert "You have received USh5,000 from Nakato 0772000001" in told[-1]
