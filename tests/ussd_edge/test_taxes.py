"""Screens and SMS receipts show the taxes within a fee."""

import itertools

import pytest
from kibubu.raft.v1.raft_pb2 import PutDocument

from kibubu_client.currencies import currency_of
from node.payments.tariffs import DatedTariffs, tariff_of
from tests.service.leader import Leader
from tests.service.one_node import PIN
from tests.service.products.standing_orders.customer import KEY, SETTINGS
from tests.service.taxed import TAXED, open_tax_accounts
from tests.ussd_edge.sms.events import both, event
from tests.ussd_edge.sms.test_messages import LONGEST
from tests.ussd_edge.test_rails import BANK, typed
from tests.ussd_edge.test_standing_orders import RENT
from tests.ussd_edge.wires import WIRES
from ussd_edge.catalogues import load_words
from ussd_edge.limits import SCREEN_SEPTETS_MIN
from ussd_edge.menu import payment_texts, texts
from ussd_edge.menu.answers import Answer
from ussd_edge.menu.orders import Kind, Order
from ussd_edge.menu.paging import View, pages
from ussd_edge.septets import length
from ussd_edge.sms.formatting import MPESA, Style
from ussd_edge.sms.sentences import SENTENCES

MOST = tuple((letter * 20, 11_111_111_11) for letter in "VWXYZ")


async def test_the_total_on_the_confirmation_is_what_the_ledger_debits(streets):
    town = streets.town
    town.connect_partner()
    town.node.command(put_document=PutDocument(kind="standing_orders", key=KEY, body=SETTINGS, author="amina"))
    body = f"{TAXED}send_to_bank.bands = [[1, 5000, 11]]".encode()
    open_tax_accounts(town.node)
    town.lead(Leader(town.node, tariffs=DatedTariffs.of([tariff_of(body, "taxed")])))
    async with streets.edge() as edge:
        phone, fee = WIRES[0](), "27.76. Includes Duty 1.00, VAT 1.76, Levy 15.00."
        assert f"Fee KES {fee} Total 1,027.76." in (await phone.journey(edge, "1", "0712000002", "01000")).text
        assert f"Fee {fee} Balance 8,972.24." in (await phone.type(edge, PIN)).text
        to_bank = await typed(streets, edge, WIRES[0](session="bank"), *BANK)
        assert "12.76. Includes Duty 1.00, VAT 1.76. Total 512.76." in to_bank.text
        order = await typed(streets, edge, WIRES[0](session="order"), *RENT)
        assert "fee KES 7.50. Includes Levy 7.50. Monthly" in order.text
    assert streets.balance("wanjiku") == 10_000_00 - 1_027_76


@pytest.mark.parametrize("language", list(texts.LANGUAGES))
def test_the_longest_taxes_are_shown_whole_and_usual_ones_on_one_page(language):
    words = load_words(currency_of("GHS"))[language]

    def paged(text, septets_max):
        return pages(View((text,), words.back, words(texts.PIN)), words.more, septets_max)

    answer = Answer("ok", "N" * 40, fee_minor=999_999_999_99, taxes=MOST)
    for kind, write in itertools.product(
        payment_texts._CONFIRM, (payment_texts.confirm, lambda *its: payment_texts.done(*its)[0])
    ):
        order = Order(kind, "233241234567", 9_999_999_999_99, to_currency="UGX" if kind is Kind.REMITTANCE else "")
        if kind is not Kind.REDEEM_VOUCHER:  # which is always free
            shown = paged(write(words, order, answer), SCREEN_SEPTETS_MIN)
            assert max(map(length, shown)) <= SCREEN_SEPTETS_MIN
            assert all(name in "".join(shown) for name, _ in MOST)
            assert "".join(shown).count("11,111,111.11") == len(MOST)
    usual = Answer("ok", "Kwame Mensah Boateng", fee_minor=3_50, taxes=(("VAT", 23), ("Levy", 2_00)))
    assert len(paged(payment_texts.confirm(words, Order(Kind.SEND_MONEY, "233241234567", 200_00), usual), 160)) == 1


@pytest.mark.parametrize("language", list(texts.LANGUAGES))
def test_an_sms_gives_the_sum_of_taxes_whose_names_do_not_fit(language):
    for kind in SENTENCES:
        made = event(kind, payer_language=language, **LONGEST)
        outcome = made.payment.outcome
        outcome.payee_name, outcome.amount_minor, outcome.fee_minor = "N" * 40, 9_999_999_999_99, 999_999_999_99
        for name, minor in MOST:
            outcome.taxes.add(name=name, amount_minor=minor)
        if SENTENCES[kind][0]:
            assert all("55,555,555.55." in both(made, style)[0] for style in (Style(), Style(grammar=MPESA))), kind
