"""The list of payments, the search, and the operations pages that read the search index."""

import csv
import io
import re

import pytest

from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind

RECEIPT = r"\b[A-Z0-9]{10}\b"


def exported(client, path, **query):
    client.get(path, **query, **{"as": "csv"})
    return list(csv.DictReader(io.StringIO(client.last.content.decode("utf-8-sig"))))


@pytest.fixture
def paid(office):
    """The receipts of 52 payments of one bill reference. There are also a send and a failed payment."""
    bank = office.bank
    bill = {
        "kind": PaymentKind.PAY_BILL,
        "payee": bank.biller.number,
        "reference": "14235678901",
        "amount_minor": 5_000,
    }
    payers = bank.town.parties([AccountKind.CUSTOMER] * 52, shillings=1_000)
    receipts = [office.run(bank.pay(one, **bill)).receipt for one in payers]
    office.run(bank.pay(amount_minor=150_000))
    office.run(bank.pay(pin="0001"))
    office.index()
    return receipts


def test_every_payment_is_on_a_page_and_in_the_export(office, paid, monkeypatch):
    monkeypatch.setattr("console.payments._EXPORT_PAGE_ROWS", 26)
    finance, bills = office.user("juma", "finance"), {"kind": int(PaymentKind.PAY_BILL), "state": "paid"}
    seen = finance.get("/transactions", **bills) + finance.follow("after")
    assert [one for one in re.findall(RECEIPT, seen) if not one.isdigit()] == paid[::-1]
    rows = exported(finance, "/transactions", **bills)
    assert [(row["Receipt"], row["Reference"]) for row in rows] == [(one, "14235678901") for one in paid[::-1]]


def test_each_filter_narrows_the_list(office, paid):
    finance, phone = office.user("juma", "finance"), office.bank.me.phone
    for query, count in (
        ({}, 54), ({"account": f"0{phone[3:]}"}, 2), ({"account": office.bank.biller.number}, 52),
        ({"state": "failed"}, 1), ({"min": "1,500", "max": "1500"}, 1), ({"reference": "14235678901"}, 52),
        ({"to": "2020-01-31"}, 0),
    ):  # fmt: skip
        assert len(exported(finance, "/transactions", **query)) == count, query
    for query in ({"account": "999999"}, {"state": "x"}, {"min": "x"}, {"from": "x"}, {"after": "x"}, {"status": "x"}):
        finance.get("/transactions", **query)
        assert finance.last.status_code == 400, query


def test_care_exports_one_account_at_a_time(office, paid):
    care = office.user("neema", "care")
    assert "one account at a time" in care.get("/transactions", **{"as": "csv"})
    assert len(exported(care, "/transactions", account=office.bank.me.phone)) == 2


def test_search_finds_a_reference_an_id_number_and_every_namesake(office, paid):
    bank, care = office.bank, office.user("neema", "care")
    seen = care.get("/search", q="14235678901") + care.follow("after") + care.follow("after")
    assert all(one in seen for one in paid)
    seen = care.get("/search", q="customer") + care.follow("names") + care.follow("names")
    assert len(set(re.findall(r"Customer \d+ 07", seen))) >= 54
    identity = {"id_kind": "national_id", "id_number": "87651234", "birth_date": "1980-01-31"}
    office.run(
        bank.call("RecordId", "care/neema", request_id=bank.new_id(), account_number=bank.me.account, identity=identity)
    )
    care.get("/search", q="8765 1234")
    assert care.last.url.path == f"/accounts/{bank.me.account}"
    assert office.served.parts.audit_log.newest(action="searched")[0]["detail"] == "ID …234"
    assert "Nothing was found" in office.user("juma", "finance").get("/search", q="87651234")


@pytest.mark.parametrize("days", [1, 30])
def test_the_overview_counts_paid_and_failed_payments(office, paid, days):
    operations = office.user("wafula", "operations")
    seen = operations.get("/overview", days=days).replace("\N{NO-BREAK SPACE}", " ")
    assert "Paid 53 Value KES 4,100.00 Success rate 98.1 % Failed 1" in seen
    assert "pin wrong 1" in seen
    assert operations.last.text.count("<rect") == 4


def test_agents_are_listed_with_the_ledgers_balance(office):
    office.index()
    bank, operations = office.bank, office.user("wafula", "operations")
    office.run(bank.second(office.run(bank.move(12_300)).proposal_id))  # which the index has not seen
    rows = {row["Number"]: row["Available"] for row in exported(operations, "/outlets", of="agent")}
    assert rows[bank.agent.number] == f"{bank.town.available(bank.agent.account) / 100:.2f}"
    assert bank.shop.number in operations.get("/outlets", of="till")
