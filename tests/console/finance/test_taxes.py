"""Rates and taxes from a spreadsheet, through a real node, to everything that shows or sums them.

Sending 200.00 costs 0.75% = 1.50, which includes 0.25 of VAT, plus a levy of 1% = 2.00.
"""

import csv
import io
import json
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from kibubu.config.v1.config_pb2 import QuoteTariffRequest
from kibubu.review.v1.review_pb2 import VERDICT_RELEASE
from pypdf import PdfReader

from cluster.commands import books, documents
from cluster.operations import payments
from cluster.publishing.publisher import EventWriter
from console.operations import uploads
from fraud.ledger.replay import Replay
from kibubu_client.country_clock import clock_of
from kibubu_shared.admin.reports.books import statement as transfers_of
from kibubu_shared.admin.reports.customer_statement import CustomerStatement, write_csv
from kibubu_shared.admin.reports.statement_pdf import write_customer_pdf
from kibubu_shared.admin.tables.documents import read_document
from node.ledger import features
from node.ledger.columns import AccountKind
from node.ledger.statuses import FraudDecision, PaymentKind
from node.service.settings.tariffs import TariffsInForce
from tests.console.compliance.returns.filing import go_to, index_until_now, monthly
from tests.console.compliance.returns.test_monthly_return import decide, pay
from tests.console.office import _Caller
from tests.fraud.ledger.test_replay import entries, facts_of
from tests.kibubu_shared.admin.tables.test_documents import RATES
from tests.kibubu_shared.tables.savings import saved
from tests.service.one_node import PIN
from tests.service.town import Town
from tests.ussd_edge.sms.events import WORDS_OF
from ussd_edge.sms.formatting import SmsFormatters, Style
from ussd_edge.sms.messages import messages_of
from ussd_edge.sms.shard_assignment import EVERYTHING
from ussd_edge.sms.source import receipts_of


@pytest.fixture(autouse=True)
def _tariffs_from_documents(monkeypatch):
    leader = Town.leader
    monkeypatch.setattr(
        Town, "leader", lambda town: leader(town, tariffs=TariffsInForce(town.node.store, town.tariffs))
    )


def propose(finance, table):
    return finance.post("/prices/file", files={"file": ("tariff.csv", table.encode())}, kind="tariff")


def rows_of(client, path, **query):
    client.get(path, **{"from": "2026-11-01", "to": "2026-11-30", "as": "csv"}, **query)
    return list(csv.reader(io.StringIO(client.last.content.decode("utf-8-sig"))))


@pytest.fixture
def sent(office, tmp_path):
    """Make an untaxed payment, then taxed ones that are kept, released, reversed and refunded. Return the kept one."""
    bank = office.bank
    for name in ("VAT", "Levy"):
        bank.node.account("system", f"KES/tax-{name.lower()}", kind=AccountKind.EXCISE_DUTY, name=name)
    pay(office, 500)
    body = read_document("tariff", saved(tmp_path, RATES)).body.decode()
    assert office.run(bank.second(office.run(bank.put("tariff", "", body)).proposal_id)).outcome == "ok"
    go_to(office, "2026-11-26T09:00")
    kept, to_reverse = pay(office, 200)[1], pay(office, 400)[1]
    decide(office, pay(office, 2_000, decision=FraudDecision.HOLD)[0], VERDICT_RELEASE)
    bought = pay(office, 600, kind=PaymentKind.PAY_TILL, payee=bank.shop.number)[1]
    office.run(bank.decide(office.run(bank.propose(to_reverse.receipt, return_fee=True)).receipt))
    refund = bank.pay(bank.shop, kind=PaymentKind.REFUND, original_receipt=bought.receipt, amount_minor=100_00)
    assert office.run(refund).status_name == "ok"
    assert bank.gained_minor(bank.me) == -(507_00 + 203_50 + 2_027_50 + 500_00)
    return kept


def test_the_ledger_verifies_and_fraud_training_replays_it(office, sent):
    node, me = office.bank.node, office.bank.me.account
    assert not node.store.verify().problems
    replay, columns = Replay(facts_of(node)), slice(features._AT, features._AT + features.FEATURE_COLUMN_COUNT)
    replay.take(entries(node))
    assert replay.columns[me, columns].tolist() == node.store.columns[me, columns].tolist()


def test_the_console_shows_and_sums_each_tax(office, sent):
    bank = office.bank
    go_to(office, "2026-12-02T09:00")
    index_until_now(office)
    finance = office.user("juma", "finance")
    november = monthly(finance, "2026-11")
    assert november["Taxes"] == {
        "VAT (tax-vat)": [3, 0.5, 2.5], "Levy (tax-levy)": [26, 4, 22], "Excise duty": [0.91, 0, 0.91],
        "Total": [29.91, 4.5, 25.41],
    }  # fmt: skip
    assert november["Tie-out"]["Difference"] == [0]
    assert november["Trust account"]["Expenses not covered by fees"] == [0]
    revenue = rows_of(finance, "/revenue")
    assert (revenue[0][4:6], revenue[-1][4:6]) == (["Revenue", "Taxes"], ["18.59", "25.41"])
    assert rows_of(finance, "/revenue", report="taxes")[-1] == ["Total", "29.91", "4.50", "25.41"]
    assert "Levy (tax-levy) 26.00 4.00 22.00" in finance.get("/revenue?from=2026-11-01")
    closing = {row[0]: row[-1] for row in rows_of(finance, "/books")}
    assert [closing[one] for one in november["Taxes"]] == ["2.50", "22.00", "0.91", "0.00"]
    codes = {row[4]: row[3] for row in rows_of(finance, "/books/journal") if row[3].startswith("7-")}
    assert (codes["Excise duty"], len(set(codes.values()))) == ("7-0", 3)

    assert "Levy" in finance.get("/float")
    finance.post("/float", kind="tax-levy", direction="out", amount="22", reference="LEVY11")
    finance.confirm()
    assert office.run(bank.second(finance.last.url.path.rpartition("/")[2])).outcome == "ok"

    page = finance.get("/prices")
    assert all(text in page for text in ("0.75%, min 0.38, max 7.50", "KES/tax-vat 20%", ">= 100.01: 1%"))
    later = RATES.replace("2026-11-25", "2027-01-01")
    assert "line 6, taxes[0].account" in propose(finance, later.replace("tax-vat", "fees"))
    changes = propose(finance, later.replace("7.50", "9.50").replace("20%", "21%").rpartition("\n")[0])
    assert all(text in changes for text in ("at most 9.50", "-> 21", "tax-levy -> none"))

    (third,) = bank.town.parties([AccountKind.CUSTOMER])
    payees = f"phone,amount\n{bank.me.phone},100\n{bank.friend.phone},1000\n{third.phone},6000"
    finance.post("/bulk", files={"file": ("pay.csv", payees.encode())}, kind="till", number=bank.shop.number)
    path = finance.last.url.path
    office.served.parts.jobs.find(f"upload juma {path.rpartition('/')[2]}").ended.wait()
    page = finance.get(path)
    assert all(text in page for text in ("Fees KES 15.70", "no price for 6,000.00")), page

    care, statement = office.user("zuri", "care"), f"/accounts/{bank.me.account}/statement"
    assert "KES 3.50 incl. VAT 0.25 incl. Levy 2.00" in care.get("/search", q=sent.receipt)
    assert "-3.50 incl. VAT -0.25 incl. Levy -2.00" in care.get(statement)
    titles, *lines, _, _ = rows_of(care, statement)
    assert {titles[at]: sum(float(line[at]) for line in lines) for at in (-2, -1)} == {
        "In the fee: VAT": -1.5, "In the fee: Levy": -22,
    }  # fmt: skip


def test_bulk_preview_has_the_same_fees_if_the_leader_quotes_no_lists(office):
    def older(method, request, *_):
        if isinstance(request, QuoteTariffRequest):
            request.ClearField("amounts_minor")
        return caller.leader(method, request)

    caller, amounts = _Caller(office, "operator/amina"), [100_00, 100_01, 1_500_00, 1_500_01, 10**12]
    fees = uploads._fees_minor(caller, amounts, "KES")
    assert uploads._fees_minor(SimpleNamespace(leader=older), amounts, "KES") == fees
    assert fees[10**12] == -1 < 0 < fees[1_500_01]


def test_statements_commands_receipts_and_events_show_each_tax(office, sent, tmp_path, monkeypatch):
    bank, caller = office.bank, _Caller(office, "operator/amina")
    (account,) = office.run(bank.call("LookupAccounts", "operator/amina", account_numbers=[bank.me.account])).accounts
    write_csv(tmp_path / "statement.csv", CustomerStatement(caller, account))
    lines = csv.DictReader((tmp_path / "statement.csv").read_text("utf-8-sig").splitlines())
    assert [(one["fee"], one["VAT in fee"], one["Levy in fee"]) for one in lines][:7] == [
        ("0.00", "0.00", "0.00"), ("-7.00", "-0.50", "-4.00"), ("0.00", "0.00", "0.00"), ("27.50", "1.25", "20.00"),
        ("7.00", "0.50", "4.00"), ("3.50", "0.25", "2.00"), ("7.00", "0.00", "0.00"),
    ]  # fmt: skip
    legs = {(one.other_name, one.kind) for one in transfers_of(caller, bank.me.account, clock_of("KES"))}
    assert {kind for name, kind in legs if name == "VAT"} == {"tax", "tax returned", "end of hold", "end of reversal"}
    assert "excise duty" in {kind for _, kind in legs}
    write_customer_pdf(tmp_path / "statement.pdf", CustomerStatement(caller, account), "")
    text = " ".join(PdfReader(tmp_path / "statement.pdf").pages[0].extract_text().split())
    assert all(one in text for one in ("Fee includes VAT 0.25, Levy 2.00", "The fees include VAT 1.50, Levy 22.00."))

    monkeypatch.setattr(documents, "caller_as", lambda _: caller)
    monkeypatch.setattr(books, "usual_caller", lambda: caller)
    for command, arguments, wanted in (
        (documents.quote, "send_money 200 --currency KES", "payer's fee 3.50 (includes VAT 0.25, Levy 2.00)\n"),
        (documents.show_tariff, "--currency KES", "tax VAT: 20%, rounded half up to 0.01, paid into KES/tax-vat"),
        (books.receipt, sent.receipt, "fee 3.50 (includes VAT 0.25, Levy 2.00),"),
    ):
        assert wanted in CliRunner().invoke(command, arguments, catch_exceptions=False).output

    payment, fee = bank.payment(None, amount_minor=800_00), "fee 14.00 (includes VAT 1.00, Levy 8.00)"
    edge = SimpleNamespace(
        leader=lambda _, request: office.run(bank.call("MakePayment", payment=request.payment, pin=PIN))
    )
    assert fee in payments.quote_line(office.run(bank.call("QuotePayment", payment=payment)), payment)
    assert fee in payments.pay(edge, payment, PIN, "", "", input).text

    def feed(**form):
        return bank.feed.read(1, 0, bank.store.applied_position, payments=True, transfers=False, **form)

    writers = SmsFormatters(WORDS_OF, Style())
    texts = {sms.text for event in feed().events for sms in messages_of(event, writers)}
    fast = {sms.text for sms in receipts_of(feed(in_columns=True).content.plain, writers, EVERYTHING)}
    assert fast < texts
    for ending in ("Fee Ksh3.50. Incl. VAT 0.25, Levy 2.00.", "Fee Ksh6.00. Incl. VAT 1.00."):
        assert any(text.endswith(ending) for text in fast)
    events = [json.loads(EventWriter("").messages_of(one)[0].body)["data"] for one in feed(brief=True).events]
    assert "taxes" not in events[0]
    assert events[1]["taxes"] == [{"name": "VAT", "amount_minor": 25}, {"name": "Levy", "amount_minor": 200}]
