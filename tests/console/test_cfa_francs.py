"""Tests the console's pages, forms and reports for an operator in Senegal."""

import io
import re

import pytest
from pypdf import PdfReader

from console.web.downloads import _for_people
from console.web.templates import _environment
from node.ledger.columns import AccountKind
from tests.console.compliance.returns.filing import go_to, index_until_now, monthly
from tests.console.finance.test_taxes import rows_of
from tests.service.francs import XOF, add_francs


@pytest.fixture(autouse=True)
def _in_dakar(as_operator, monkeypatch):
    as_operator(country="SN")
    add_francs(monkeypatch)


@pytest.fixture
def paid(office):
    """Return the payer and the outcome of a payment in Dakar's November, when it is already December in Nairobi."""
    payer, payee = office.bank.town.parties([AccountKind.CUSTOMER] * 2, XOF, shillings=200_000)
    go_to(office, "2026-12-01T02:00")
    outcome = office.run(office.bank.pay(payer, payee=payee.phone[3:], amount_minor=125_500, currency="XOF"))
    assert outcome.status_name == "ok"
    go_to(office, "2026-12-02T09:00")
    index_until_now(office)
    return payer, outcome


def test_care_finds_a_payment_by_what_the_screens_show(office, paid):
    (payer, outcome), care = paid, office.user("zuri", "care")
    for typed in (outcome.receipt, "XOF 125 500", "125 500 FCFA 30/11", f"{payer.phone[3:]} 125 500", "125.500"):
        page = care.get("/search", q=typed)
        assert all(one in page for one in (outcome.receipt, "XOF 125 500", "2026-11-30 23:00")), typed
    assert "701234567 1500 24/12" in care.get("/search")
    assert "XOF 74 392" in care.get("/search", q=payer.phone[3:])

    statement = f"/accounts/{payer.account}/statement"
    assert "74392" in {cell for row in rows_of(care, statement) for cell in row}
    care.get(statement, **{"from": "2026-11-01", "to": "2026-11-30", "as": "pdf"})
    assert "125 500" in PdfReader(io.BytesIO(care.last.content)).pages[0].extract_text()


def test_a_count_has_no_decimal_comma():
    assert _environment("fr").filters["count"](1_500).split() == _for_people(1_500).split() == ["1", "500"]


def test_finance_reports_and_issues_whole_francs(office, paid):
    bank, finance = office.bank, office.user("juma", "finance")
    for path in ("/books", "/revenue", "/commission", "/prices", "/trust", "/float", "/interest", "/returns"):
        page = finance.get(path).replace("1,234.50 1.234,50", "")  # the choice of a file's decimal mark
        assert (finance.last.status_code, re.findall(r"KES -?\d|\d,\d{3}|\d\.00\b", page)) == (200, []), page
    november = monthly(finance, "2026-11")
    assert november["Tie-out"]["Difference"] == [0]
    assert any(125_500 in row for sheet in november.values() for row in sheet.values())
    assert sum(map(int, rows_of(finance, "/revenue")[-1][4:6])) == paid[1].fee_minor == 108

    (agent,) = bank.town.parties([AccountKind.AGENT], XOF)
    form = {"kind": "agent", "number": agent.number, "reference": "FT123456"}
    assert "Enter an amount in XOF" in finance.post("/float", amount="1 500,50", **form)
    assert "XOF 1 250 500" in finance.post("/float", amount="1\xa0250\u202f500 F CFA", **form)
    finance.confirm()
    assert office.run(bank.second(finance.last.url.path.rpartition("/")[2])).outcome == "ok"
    assert bank.town.available(agent.account) == 1_250_500
