"""The QR poster and the registered bank account, which a business may get only for its own accounts."""

import re

import pytest
from kibubu.business.v1.operations_pb2 import Transaction
from kibubu.rails.v1.rails_pb2 import BankAccount

from cluster.setup import products
from cluster.setup.products import QR_SAMPLE as SAMPLE
from console.business import payouts
from node.ledger.columns import AccountKind
from node.products.qr import rules
from node.products.qr.terms import TERMS
from tests.console.office import _Caller
from tests.service.api_keys.made import put_key
from tests.service.products.qr.pictures import scanned
from tests.service.street import AbortedError


@pytest.fixture
def outlets(office):
    return office.bank.town.parties([AccountKind.TILL, AccountKind.AGENT])


@pytest.fixture
def credential(office, outlets, monkeypatch):
    """The key of a business that has only the till."""
    made = put_key(office.bank.town.node, "kiosk", [outlets[0].account])
    monkeypatch.setattr("console.web.context.RequestContext.credential", made)
    return made


def code_on(client):
    return rules.read_code(
        scanned(re.search(r'data:image/png;base64,([^"]+)', client.last.text)[1]), TERMS.parse(SAMPLE)
    )


def test_business_prints_its_own_poster_and_operations_print_any(office, outlets, credential):
    (till, agent), owner, staff = outlets, office.user("amina", "business"), office.user("baraka", "operations")
    assert "does not offer QR codes" in owner.get("/business/poster")
    for _ in range(2):  # Every start of the demo does this.
        products.seed_qr_codes(_Caller(office, "operator/operator"))
    page = owner.get("/business/poster")
    assert code_on(owner) == rules.Code("KES", "till", till.number)
    assert office.bank.leader.view.parties.name_of(till.account) in page
    assert f"Dial *384*100# and choose 2. Enter the number {till.number}." in page
    with_app = SAMPLE + b'payer_apps = ["wallet-app"]\ntill_key = [4, 2]'
    office.bank.town.document("qr", TERMS.check_document("", with_app), with_app)
    assert ("Scan the code" in page, "Scan the code" in owner.get("/business/poster")) == (False, True)
    assert "choose 4 &gt; 2." in owner.last.text
    owner.get("/business/poster", account=agent.account)
    assert owner.last.status_code == 404
    office.index()
    staff.get("/outlets")
    assert f"/outlets/poster?kind=agent&amp;number={agent.number}&amp;currency=KES" in staff.last.text
    assert "choose 7." in staff.get("/outlets/poster", kind="agent", number=agent.number, currency="KES")
    assert code_on(staff) == rules.Code("KES", "agent", agent.number)
    staff.get("/outlets/poster", kind="msisdn", number=agent.phone)
    assert staff.last.status_code == 404


def test_approver_is_warned_that_a_new_identifier_invalidates_posters(office):
    products.seed_qr_codes(_Caller(office, "operator/operator"))
    body = SAMPLE.replace(b"2024", b"2099").replace(b"demo.", b"new.")
    preview = str(office.run(office.bank.call("PreviewDocument", "operator/amina", kind="qr", body=body)))
    assert "demo.kibubu.example -> new.kibubu.example" in preview
    assert "already been printed will be refused" in preview


@pytest.mark.parametrize("who", ["business/amina", "api/edge"])
def test_certificate_alone_gets_no_code(office, outlets, who):
    account = {"kind": "till", "number": outlets[0].number}
    answer = office.run(office.bank.call("GetQrCode", who, account=account, currency="KES"))
    assert (answer.refusal.field, answer.payee.name) == ("credential", "")


@pytest.mark.parametrize(
    ("fee_of", "shown"),
    [
        (lambda minor: minor // 50, "Amount KES 10,000.00 Fee KES 200.00 Tax in the fee VAT KES 20.00"),
        (lambda _: 50_00, "Amount KES 10,150.00 Fee KES 50.00"),
        (lambda minor: 50_00 * (minor > 10_150_00), "Amount KES 10,150.00 Fee KES 0.00"),
        (lambda _: 10_200_00, "There is nothing to settle."),
    ],
)
def test_whole_balance_is_settled_less_its_own_fee(office, outlets, credential, monkeypatch, fee_of, shown):
    def quote(_, pay):
        fee_minor = fee_of(pay.amount_minor)
        return Transaction(fee_minor=fee_minor, taxes=[{"name": "VAT", "amount_minor": fee_minor // 10}])

    town, till = office.bank.town, outlets[0].account
    town.fund([(till, 10_200_00 - town.balance(till))])
    monkeypatch.setattr(payouts, "_quote", quote)
    monkeypatch.setattr(payouts, "_bank_account", lambda *_: BankAccount(institution_name="Bank", account="1"))
    assert shown in office.user("amina", "business").post("/business/settle", account=till)


def test_business_reads_the_bank_account_of_its_own_accounts_only(office, outlets, credential):
    till, agent = outlets
    assert "No bank account is registered" in office.user("amina", "business").get("/business/settle")
    for fields in (
        {"account_number": till.account},
        {"account_number": agent.account, "credential": credential},
        {"msisdn": agent.phone, "currency": "KES", "credential": credential},
    ):
        with pytest.raises(AbortedError, match="API key that may read this account"):
            office.run(office.bank.call("GetBankAccount", "business/amina", **fields))
