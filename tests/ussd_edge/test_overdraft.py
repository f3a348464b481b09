"""The overdraft on the phone, on the real ledger."""

from __future__ import annotations

from collections.abc import AsyncIterator
from unittest.mock import AsyncMock

import httpx
import pytest
from kibubu.feed.v1 import feed_pb2
from kibubu.overdraft.v1 import overdraft_pb2 as pb
from kibubu.rails.v1.rails_pb2 import ListInstitutionsResponse

from node.ledger.columns import AccountKind
from node.products.overdraft.jobs import Collector
from node.products.overdraft.records import LIMIT, Limit
from node.products.overdraft.terms import TERMS
from tests.service.one_node import PIN, START_NS
from tests.service.products.overdraft.lending import terms_for
from tests.ussd_edge.sms.events import STYLE, WORDS_OF
from tests.ussd_edge.streets import Streets
from tests.ussd_edge.test_rails import texts_of, typed
from tests.ussd_edge.town import DirectClient
from tests.ussd_edge.wires import AfricasTalking
from ussd_edge.menu.texts import LANGUAGES
from ussd_edge.septets import length
from ussd_edge.sms.formatting import SmsFormatters
from ussd_edge.sms.messages import messages_of

SHOW, OPT_IN, OPT_OUT = (("21", "2", key) for key in "123")
SHOPPING = ("2", "123456", "10600")


@pytest.fixture
async def edge(streets: Streets, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[httpx.AsyncClient]:
    node, people = streets.town.node, streets.town.people
    monkeypatch.setattr(DirectClient, "institutions", AsyncMock(return_value=ListInstitutionsResponse()))
    node.put_rules()
    lender = node.account("paybill", "777770", kind=AccountKind.PAYBILL, name="Kibubu Credit")
    node.fund(lender, 10_000_000, people["issuance"])
    node.command(put_document=TERMS.record.put(*terms_for("777770")).put_document)
    node.command(put_document=LIMIT.put(people["wanjiku"], Limit(lender=lender, limit_minor=7_000_000)).put_document)
    async with streets.edge() as edge:
        yield edge


async def test_customer_opts_in_borrows_repays_and_opts_out(streets: Streets, edge: httpx.AsyncClient) -> None:
    async def dial(session: str, *inputs: str) -> str:
        streets.pass_s(600)
        return (await typed(streets, edge, AfricasTalking(session=session), *inputs)).text

    assert "borrow" not in await dial("a", *SHOPPING)
    assert await dial("b", *OPT_IN, "1357", PIN) == "Overdraft is on. Limit 70,000.00. You can borrow 70,000.00."
    assert "Kibubu Credit gets your name and number. Loans: 30 days, fees up to 50%." in await dial("t", *OPT_IN)
    terms = "Borrow 600 from Kibubu Credit, due 24/12. Cost 6 + 6/day, max 300."
    assert f"{terms}\nEnter PIN" in await dial("c", *SHOPPING)
    assert "Borrowed 600.00." in await dial("d", *SHOPPING, PIN)
    leader, people = streets.town.leader, streets.town.people
    streets.town.node.fund(people["wanjiku"], 10_000, people["issuance"])
    await Collector(leader.view, leader.admission, leader.pipeline).poll()
    assert await dial("e", *OPT_OUT, PIN) == "You owe 506.00, due 24/12. Overdraft is off."
    assert "-100.00" in await dial("f", "9", "1", PIN)
    opted_in, drawn, repaid, _ = (text for text in texts_of(streets, 2) if "verdraft" in text)
    assert "from Kibubu Credit is on" in opted_in
    assert drawn.endswith("Fee Ksh6.00. You owe Ksh606.00, due 24/12/26.")
    assert repaid.endswith("Overdraft: you repaid Ksh100.00. You owe Ksh506.00. Balance Ksh0.00.")


async def test_pin_borrows_nothing_after_the_shown_terms_have_changed(
    streets: Streets, edge: httpx.AsyncClient
) -> None:
    await typed(streets, edge, AfricasTalking(session="a"), *OPT_IN, PIN)
    streets.pass_s(600)
    await typed(streets, edge, phone := AfricasTalking(session="b"), *SHOPPING)
    sooner = terms_for("777770", ("due_days = 30", "due_days = 7"))
    streets.town.node.command(put_document=TERMS.record.put(*sooner).put_document)
    assert "due 01/12" in (await phone.type(edge, PIN)).text
    assert streets.balance("wanjiku") == 1_000_000


async def test_pin_that_is_dialled_with_the_payment_borrows_nothing(streets: Streets, edge: httpx.AsyncClient) -> None:
    await typed(streets, edge, AfricasTalking(session="a"), *OPT_IN, PIN)
    streets.pass_s(600)
    shown = await typed(streets, edge, AfricasTalking(session="b"), "*".join((*SHOPPING, PIN)))
    assert streets.balance("wanjiku") == 1_000_000, shown


@pytest.mark.parametrize("key", range(1, len(LANGUAGES) + 1))
async def test_screens_fit_in_every_language(streets: Streets, edge: httpx.AsyncClient, key: int) -> None:
    await typed(streets, edge, AfricasTalking(session="language"), "6", str(key))
    for number, inputs in enumerate((OPT_IN, ("2", "123456", "79000"), SHOW, OPT_OUT)):
        streets.pass_s(600)
        phone = AfricasTalking(session=f"s{number}")
        shown = [(await typed(streets, edge, phone, *inputs)).text, (await phone.type(edge, PIN)).text]
        assert max(map(length, shown)) <= 160, shown
        assert "\n98 " not in shown[0], f"the terms and the prompt must be on one page: {shown[0]}"
        assert "Kibubu Credit" in shown[0] or number > 1, shown
        assert "69" in shown[1] or not number, shown


@pytest.mark.parametrize("language", LANGUAGES)
def test_each_sms_fits_one_message(language: str) -> None:
    amounts = dict.fromkeys(("amount_minor", "fee_minor", "owed_minor", "wallet_available_minor"), 25_000_000)
    for change in pb.Change.values()[1:]:
        own = pb.OverdraftEvent(
            change=change, account_number=5, msisdn="254712000001", language=language, currency="KES",
            lender_name="Kibubu Credit", receipt="ABCDEFGHIJ", due_time_ns=START_NS, **amounts,
        )  # fmt: skip
        (sms,) = messages_of(feed_pb2.Event(overdraft=own), SmsFormatters(WORDS_OF, STYLE))
        assert length(sms.text) <= 160
        assert not sms.text.endswith("..."), sms.text
