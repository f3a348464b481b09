"""Tests what programs and banks exchange with an operator in Côte d'Ivoire, whose people read 1500 as `1 500`."""

from types import SimpleNamespace

import pytest
from kibubu.rails.v1 import rails_pb2

from connectors.adapter import amount_of, minor_of
from connectors.fspiop.messages import Money
from console.business.accounts import masked
from console.finance.bank.files import read_statements
from kibubu_client.currencies import CURRENCIES
from kibubu_shared.admin.money import plain
from kibubu_shared.admin.tables.salaries import read_salaries
from node.ledger.columns import AccountKind
from node.products.qr import rules
from tests.api_edge.dialects.gsma.caller import BASE, payment
from tests.api_edge.dialects.mtn.test_payments import outcome, post
from tests.api_edge.running import auth_of
from tests.console.finance.bank import test_camt as camt
from tests.service.francs import XOF, add_francs


@pytest.fixture(autouse=True)
def _in_abidjan(as_operator, monkeypatch):
    as_operator(country="CI")
    add_francs(monkeypatch, "2250707{:06}")


async def test_each_dialect_pays_whole_francs_to_a_number_with_a_leading_zero(shop):
    till, customer = shop.town.parties([AccountKind.TILL, AccountKind.CUSTOMER], XOF, shillings=9_000)
    shop.http.auth, national = auth_of(shop.api.key([till], "abidjan")), customer.phone[3:]
    path, money = "/disbursement/v1_0/transfer", {"amount": "1500", "currency": "XOF"}
    assert await outcome(shop, path, phone=national, **money) == "SUCCESSFUL"
    assert "no decimals" in (await post(shop, path, amount="1.5", currency="XOF")).json()["message"]

    headers, body = {"X-Callback-URL": shop.receiver.url}, payment(till, customer) | money
    await shop.http.post(f"{BASE}/transactions/type/disbursement", json=body, headers=headers)
    assert (await shop.callback(method="PUT")).items() >= money.items()

    body = {"CommandID": "BusinessPayment", "Amount": 1500, "PartyA": till.number, "PartyB": national}
    body |= {"OriginatorConversationID": "1", "ResultURL": shop.receiver.url, "QueueTimeOutURL": shop.receiver.url}
    (await shop.http.post("/mpesa/b2c/v3/paymentrequest", json=body)).raise_for_status()
    result = (await shop.callback())["Result"]["ResultParameters"]["ResultParameter"]
    assert {"Key": "TransactionAmount", "Value": 1500} in result
    assert shop.town.balance(customer.account) == 13_500


@pytest.mark.parametrize(("letters", "text"), [("XOF", "150025"), ("EUR", "1500.25")])
def test_formats_for_programs_ignore_the_local_number_format(letters, text):
    claim = rails_pb2.Claim(amount_minor=150_025, currency=letters)
    assert Money.of(150_025, letters).amount == str(amount_of(claim)) == plain(150_025, CURRENCIES[letters]) == text
    assert minor_of(text, letters) == 150_025
    terms = SimpleNamespace(
        currency=letters, operator_id="acme", scheme="ci.qr", merchant_category="0000", country="CI", city="Abidjan"
    )
    code = rules.Code(letters, "till", "123456", "", amount_minor=150_025, serial="1", expire_time_s=9, signature="s")
    assert rules.read_code(rules.write_code(code, "Maquis", terms), terms) == code


def test_bank_statements_and_bulk_files(tmp_path):
    mt940 = ":20:S\n:25:B\n:60F:C261102XOF1000,\n:61:261102CF1500,NTRFFT1\n:62F:C261103XOF2500,\n"
    xml = camt.document(camt.stmt(camt.balance("OPBD", 1000, 2), camt.balance("CLBD", 2500, 3), camt.entry(1500, 2)))
    for content in (mt940, xml.replace("KES", "XOF")):
        (read,) = read_statements(content.encode())
        assert (read.currency, read.closing_minor, read.lines[0].amount_minor) == ("XOF", 2_500, 1_500)
    rows = "Téléphone;Montant (FCFA)\n07 07 00 00 01;150\u202f000\n707000002;2 500 F CFA\n0707000003;5.000\n"
    (tmp_path / "s.csv").write_text(rows, encoding="utf-8")
    found = read_salaries(tmp_path / "s.csv", "XOF", allow_duplicates=False)
    assert [(row.payee, row.amount_minor) for _, row in found.read] == [
        ("2250707000001", 150_000),
        ("2250707000002", 2_500),
        ("2250707000003", 0),
    ]
    assert "may be 5000 or about 5" in str(found.table.problems)


def test_a_shop_does_not_see_a_whole_number_of_eight_digits(as_operator):
    as_operator(country="BF")
    assert (masked("70123456"), masked("123456")) == ("*****456", "123456")
