"""The mask on customers' numbers, in the messages that a real ledger's feed causes."""

import asyncio
from contextlib import closing

import pytest
from kibubu.feed.v1 import feed_pb2

from kibubu_client.phones import national
from node.outputs.feed.events import FeedReader
from tests.console.index.watched import Watched
from tests.ussd_edge.sms.events import WORDS_OF
from ussd_edge.sms.formatting import GRAMMARS, SmsFormatters, Style
from ussd_edge.sms.messages import messages_of
from ussd_edge.sms.shard_assignment import EVERYTHING
from ussd_edge.sms.source import receipts_of

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler
WITH_MERCHANTS = (
    ("pay a till", "till", "paid"), ("pay a till", "till", "back"), ("pay a bill", "paybill", "paid"),
    ("pay a bill", "paybill", "released"), ("pay a shop's request", "till", "paid"),
    ("pay a biller's request", "paybill", "paid"), ("a biller's mandate", "paybill", "paid"),
    ("refund of a till", "customer", "paid"), ("refund of a paybill", "customer", "paid"),
)  # fmt: skip


@pytest.fixture(scope="module")
def played(tmp_path_factory):
    """Return each customer's and merchant's phone, all events with a copy of each payment's SMS, and the columns."""

    async def play():
        cases = [await town.play(*one) for one in WITH_MERCHANTS]
        await town.play("send")
        await town.play("take cash", "agent")
        events, store = town.events(), town.node.store
        events += [
            feed_pb2.Event(copy={"original": one, "party": party})
            for one in events
            if one.HasField("payment")
            for party in ("payer", "payee")
        ]
        reader = FeedReader(store, town.leader().view)
        page = reader.read(1, 0, store.applied_position, payments=True, transfers=False, in_columns=True)
        pairs = [sorted((one.payer, one.payee), key=lambda party: party.kind) for one in cases]
        return {merchant.phone: customer.phone for customer, merchant in pairs}, events, page.content.plain

    town = Watched(tmp_path_factory.mktemp("town"))
    with closing(town.node.store):
        return asyncio.run(play())


@pytest.mark.parametrize("grammar", GRAMMARS)
@pytest.mark.parametrize("language", ["en", "sw"])
def test_only_customers_numbers_in_merchants_messages_are_masked(played, grammar, language):
    customer_of, events, plain = played

    def sent(masks):
        writers = SmsFormatters(WORDS_OF, Style(default_language=language, grammar=grammar, masks_payer_numbers=masks))
        general = [sms for event in events for sms in messages_of(event, writers)]
        return general + receipts_of(plain, writers, EVERYTHING)

    masked_for = set()
    for whole, masked in zip(sent(False), sent(True), strict=True):
        wanted = whole.text
        if whole.msisdn in customer_of:
            number = national(customer_of[whole.msisdn], "KES")
            wanted = wanted.replace(number, f"07*****{number[-3:]}")
            masked_for |= {whole.msisdn} if wanted != whole.text else set()
        assert masked.text == wanted
    assert masked_for == set(customer_of)


@pytest.mark.parametrize(("payee", "is_masked"), [("till", True), ("customer", False)])
async def test_a_sender_at_a_partner_is_masked_for_a_business(tmp_path, payee, is_masked):
    town = Watched(tmp_path)
    with closing(town.node.store):
        await town.play("receive from a partner", payee)
        writers = SmsFormatters(WORDS_OF, Style(masks_payer_numbers=True))
        (event,) = (one for one in town.events() if one.HasField("payment"))
    event.payment.payment.payer = "254733000007"
    (sms,) = messages_of(event, writers)
    assert ("07*****007" if is_masked else "0733000007") in sms.text
