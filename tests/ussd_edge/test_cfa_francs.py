"""Tests a payment in CFA francs from Côte d'Ivoire to a Senegalese number, from the menu to the SMS."""

from node.outputs.feed.events import FeedReader
from node.payments.tariffs import DatedTariffs
from tests.cluster.test_two_countries import Country, open_accounts, tariffs_of
from tests.service.leader import Leader
from tests.service.one_node import PIN
from tests.ussd_edge.wires import AfricasTalking
from ussd_edge.catalogues import load_sentences
from ussd_edge.sms.formatting import SmsFormatters, Style
from ussd_edge.sms.messages import messages_of

ABIDJAN = Country("XOF", 952, 0, "", "2250707000001", "221771234567")


async def test_screens_and_sms_use_the_local_formats(streets, as_operator):
    as_operator(country="CI")
    open_accounts(node := streets.town.node, ABIDJAN, 0)
    streets.town.lead(leader := Leader(node, tariffs=DatedTariffs.of(tariffs_of(ABIDJAN))))
    async with streets.edge(currency="XOF") as edge:
        phone = AfricasTalking(msisdn=ABIDJAN.payer)
        assert (await phone.journey(edge, "1", "00221771234567", "5,000")).text.startswith("Invalid amount.")
        assert (await phone.type(edge, "5.000")).text.startswith("Send XOF 5 000 to ")
        assert (await phone.type(edge, PIN)).text.startswith("Sent XOF 5 000 to ")
    page = FeedReader(node.store, leader.view).read(1, 0, node.store.applied_position, payments=True, transfers=False)
    sent, received = (sms.text for sms in messages_of(page.events[-1], SmsFormatters(load_sentences(), Style())))
    assert all(part in sent for part in ("XOF 5 000 sent to", " +221771234567 "))
    assert all(part in received for part in ("received XOF 5 000", " 0707000001 "))
