"""A day in finance, and the morning after, when interest is paid."""

import csv
import io
import time
from dataclasses import replace
from datetime import timedelta

import pytest
from pypdf import PdfReader

from cluster.chaos.faults.machine import FAKETIME
from cluster.setup import demo
from kibubu_admin.layout import NODE_IDS, REVIEW, Launch
from kibubu_admin.nodes import processes
from kibubu_admin.nodes.health import answers_http
from kibubu_admin.nodes.services import start_service
from kibubu_client.country_clock import HOME
from node.storage.tariff_files import SAMPLE_FOLDER
from tests.cluster.phone import wait_for

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(300)]


def rows_of(client, path, **query):
    client.get(path, **query, **{"as": "csv"})
    return list(csv.reader(io.StringIO(client.last.content.decode("utf-8-sig"))))


def test_revenue_is_what_the_books_have_gained(desk, town, at_desk):
    payer, payee = town.customer("Wambui"), town.customer("Mutua")
    town.pay(payer, payee, 250_000), town.pay(payer, "20001", 100_000, "CASH_OUT")
    gained = [town.account(f"system:KES/{name}").balance_minor for name in ("fees", "excise", "commissions")]
    expected, finance = [f"{abs(minor) / 100:.2f}" for minor in gained], at_desk("finance")
    wait_for(lambda: rows_of(finance, "/revenue")[-1][-3:] == expected)
    assert all(map(float, expected))
    finance.get("/revenue", **{"as": "pdf"})
    assert "Withdrawal" in PdfReader(io.BytesIO(finance.last.content)).pages[0].extract_text()
    desk.log_in("finance")
    assert "Balanced" in desk.see("finance-trial-balance")
    assert rows_of(finance, "/books")[-1][-1] == "0.00"
    desk.follow("Revenue")
    assert "Send money" in desk.see("finance-revenue")
    desk.go("/revenue?currency=UGX&to=2020-01-01")
    assert "No payments in this period" in desk.see("finance-revenue-empty")


def test_float_and_the_banks_statement(desk, town, at_desk, tmp_path):
    agent = town.outlet("agent", "Duka la Otieno")
    desk.log_in("finance")
    desk.follow("Float")
    desk.see("finance-float")
    desk.send("#float", number=agent, amount="50,000", reference="FT26359")
    desk.press("#confirm button")
    proposal = desk.path
    assert town.account(f"agent:{agent}").balance_minor == 0
    desk.log_in("operations")
    desk.go(proposal)
    assert f"Issue KES 50,000.00 of e-money to Duka la Otieno agent:{agent}" in desk.see("approvals-float")
    desk.press('[value="approve"]')
    assert town.account(f"agent:{agent}").balance_minor == 5_000_000

    today, issued_minor = HOME.date_of(time.time_ns()), -town.account("system:KES/issuance").balance_minor
    opening = (issued_minor - 5_000_000) / 100
    statement = tmp_path / "Kontoauszug.csv"
    statement.write_text(
        "Benki ya Mfano\n\nDate;Narrative;Debit;Credit;Balance\n"
        f"{today:%d-%b-%Y};Deposit ft26359;;50000.00;{opening + 50_000:.2f}\n"
        f"{today:%d-%b-%Y};=Ledger fee <i>;35.00;;{opening + 49_965:.2f}\n",
        encoding="utf-16",
    )
    desk.log_in("finance")
    desk.follow("Float")
    desk.shows("FT26359", reloads=True)
    desk.follow("Trust account")
    assert "No statement yet" in desk.see("finance-trust-empty")
    desk.send("#statement", file=statement)
    assert desk.one('[aria-invalid="true"]').get_attribute("name") == "bank_account"
    desk.send("#statement", file=statement, bank_account="01-234567")
    seen = desk.see("finance-trust")
    assert "New lines: 2. Auto-matched: 1." in seen
    assert "Not covered: short by KES 35.00" in seen
    assert ["Bank", str(today), "", "'=Ledger fee <i>", "-35.00"] in rows_of(at_desk("finance"), "/trust")
    desk.send("#statement", file=statement)
    assert "New lines: 0." in desk.text()
    desk.one('[name^="line:"]').click()
    desk.press("#settle .primary")
    assert "The selected items differ by KES -35.00" in desk.text()
    desk.send("#settle", ".primary", note="The bank's charge")
    assert "Explained by notes: -35.00" in desk.text()
    assert desk.all('[name^="line:"]') == []
    desk.press('[action="/trust/remove"] button')
    desk.press("#confirm button")
    assert "No statement yet" in desk.text()
    desk.send("#statement", file=statement, bank_account="01-234567")
    assert "New lines: 2. Auto-matched: 1." in desk.text()


def test_prices_and_what_one_may_do_alone(desk, town, at_desk, tmp_path):
    desk.log_in("finance")
    desk.follow("Prices and limits")
    desk.see("finance-prices")
    tariff, next_year = tmp_path / "tariff.toml", f"{HOME.date_of(time.time_ns()).year + 1}-06-01"
    tariff.write_text("[send_money]\nbands = 3", encoding="utf-8")
    desk.send("#file", file=tariff)
    assert desk.one('[aria-invalid="true"]').get_attribute("name") == "file"
    sample = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_text(encoding="utf-8")
    dearer = sample.replace("[101, 500, 7]", "[101, 500, 8]", 1).replace("= 2023-07-29", f"= {next_year}")
    tariff.write_text(dearer, encoding="utf-8")
    desk.send("#file", file=tariff)
    assert f"Effective from {next_year}. send_money 101-500: 7.00 -> 8.00" in desk.see("approvals-tariff")
    desk.press('[value="refuse"]')
    assert "Rejected" in desk.text("h1")

    agent, finance, operations = town.outlet("agent", "Kioski"), at_desk("finance"), at_desk("operations")
    try:
        desk.go("/prices")
        desk.send("#allowances", float="1,000")
        assert "must be approved by another person" in finance.approve(desk.path)
        operations.approve(desk.path)
        for amount, said in (
            ("600", "The change has been applied."),
            ("400.01", "The request is pending approval."),
            ("400", "The change has been applied."),
        ):
            finance.post("/float", kind="agent", number=agent, amount=amount, reference=f"R-{amount}")
            again = finance.hidden()
            assert said in finance.confirm()
            assert said in finance.post("/float", **again)  # the browser's back button
        assert town.account(f"agent:{agent}").balance_minor == 100_000
    finally:
        finance.post("/prices/allowances")
        operations.approve(finance.last.url.path)


@pytest.fixture
def tomorrow(town):
    """Nodes and console are killed, and come back a day later. The ledger's time never goes back, so this test is the
    town's last (tests/conftest.py)."""
    ahead = Launch(environment={"LD_PRELOAD": str(FAKETIME), "FAKETIME": "+1d"})
    layout = replace(town.layout, launches=dict.fromkeys((*NODE_IDS, REVIEW), ahead))

    def restart():
        for name in layout.launches:
            processes.kill(layout.pid_file(name))
        for name in layout.launches:
            start_service(layout, name)
        wait_for(lambda: answers_http(f"http://{layout.review_address}/healthz"), 120)

    return restart


@pytest.mark.skipif(not FAKETIME.exists(), reason="libfaketime is not installed")
def test_interest_is_paid_by_rule(desk, town, at_desk, tomorrow):
    """In shillings of Uganda, where nobody else has a balance."""
    holders = [f"25677210000{number}" for number in (1, 2, 3)]
    named = zip(("Nakato A.", "Okello B.", "Auma C."), holders, (100_000, 200_000, 400_000), strict=True)
    opened = [
        demo.DemoAccount(name, "msisdn", phone, demo.AccountKind.CUSTOMER, opening_minor=minor, ledger=800)
        for name, phone, minor in named
    ]
    demo.create_accounts(town.caller, [*demo.ABROAD, *opened])
    town.kibubu("account", "freeze", holders[2])
    today = HOME.date_of(time.time_ns())
    tomorrow()
    desk.log_in("finance")
    desk.go("/revenue")
    desk.until(lambda: desk.browser.refresh() or not desk.all(".message.age"))  # the search index has caught up
    desk.go("/interest?currency=UGX")
    desk.see("finance-interest")
    desk.send("#interest", **{"from": today - timedelta(days=30), "to": today}, earned="1,001")
    desk.shows("Okello B.")
    assert "Holders' share UGX 901" in desk.see("finance-interest-shares")
    desk.press("#propose button")
    operations = at_desk("operations")
    assert "Auma C." in operations.get(desk.path)
    assert "The change has been applied." in operations.approve(desk.path)
    desk.go("/interest?currency=UGX")
    desk.follow(str(today))
    desk.press("#pay button")
    desk.shows("Paid so far: UGX 386")
    assert "Auma C. credit_account_frozen" in desk.see("finance-interest-paid")
    town.kibubu("account", "thaw", holders[2])
    desk.press("#pay button")
    desk.shows("Paid so far: UGX 901")
    assert [town.account(phone).balance_minor for phone in holders] == [100_129, 200_257, 400_515]
    again = at_desk("finance").post(
        "/interest/shares", currency="UGX", **{"from": str(today), "to": str(today)}, earned="500", percent="90"
    )
    assert "already pays interest for some of these days" in again
