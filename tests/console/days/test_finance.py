"""A day in finance, and the morning after, when interest is paid."""

import csv
import hashlib
import io
import re
import time
from collections import Counter
from dataclasses import replace
from datetime import timedelta
from decimal import Decimal
from xml.sax.saxutils import escape

import pytest
from pypdf import PdfReader

from cluster.chaos.faults.machine import FAKETIME
from cluster.setup import demo
from kibubu_client.country_clock import HOME
from kibubu_shared.admin.layout import NODE_IDS, REVIEW, Launch
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import answers_http
from kibubu_shared.admin.nodes.services import start_service
from node.storage.tariff_files import SAMPLE_FOLDER
from tests.cluster.phone import wait_for

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(300)]


def rows_of(client, path, **query):
    client.get(path, **query, **{"as": "csv"})
    return list(csv.reader(io.StringIO(client.last.content.decode("utf-8-sig"))))


def test_revenue_is_what_the_books_have_gained(desk, town, at_desk):
    town.skip_after_its_first_day()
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
    trial = {row[0]: row for row in rows_of(finance, "/books", **{"from": "2020-01-01", "to": "2020-12-31"})}
    assert trial["Total"][1:] == ["0.00"] * 4
    trial = {row[0]: row[-1] for row in rows_of(finance, "/books")}
    assert (trial["Commission"], trial["Sandbox test money"]) == (f"-{expected[2]}", "-11000000000.00")
    assert -float(trial["E-money issued"]) < 10**9
    entries = Counter()
    for entry, *_, debit, credit in rows_of(finance, "/books/journal")[1:]:
        entries[entry] += Decimal(debit) - Decimal(credit)
    assert len(entries) >= 5
    assert set(entries.values()) == {0}
    desk.press('a[href^="/books/account"][href*="kind=6"]')
    assert f"Credits KES {expected[0]}" in desk.see("finance-account").replace(",", "")
    desk.press('header a[href="/commission"]')
    assert "20001" in desk.see("finance-commission")
    assert sum(Decimal(row[-1]) for row in rows_of(finance, "/commission")[1:]) == Decimal(expected[2])
    desk.follow("Revenue")
    assert "Send money" in desk.see("finance-revenue")
    desk.go("/revenue?currency=UGX&to=2020-01-01")
    assert "No payments in this period" in desk.see("finance-revenue-empty")


def camt(account, first, last, opening_minor, *lines):
    """Return a camt.053 file. Each line is a day, an amount, a reference and a text."""

    def amount(minor):
        return f'<Amt Ccy="KES">{abs(minor) / 100:.2f}</Amt><CdtDbtInd>{"DBIT" if minor < 0 else "CRDT"}</CdtDbtInd>'

    ends = ("OPBD", opening_minor, first), ("CLBD", opening_minor + sum(one[1] for one in lines), last)
    balances = "".join(
        f"<Bal><Tp><CdOrPrtry><Cd>{code}</Cd></CdOrPrtry></Tp>{amount(minor)}<Dt><Dt>{day}</Dt></Dt></Bal>"
        for code, minor, day in ends
    )
    entries = "".join(
        f"<Ntry>{amount(minor)}<Sts>BOOK</Sts><BookgDt><Dt>{day}</Dt></BookgDt><AcctSvcrRef>{reference}</AcctSvcrRef>"
        f"<AddtlNtryInf>{escape(text)}</AddtlNtryInf></Ntry>"
        for day, minor, reference, text in lines
    )
    return (
        '<Document xmlns="urn:iso:std:iso:20022:tech:xsd:camt.053.001.02"><BkToCstmrStmt><Stmt>'
        f"<Acct><Id><Othr><Id>{account}</Id></Othr></Id><Ccy>KES</Ccy></Acct>{balances}{entries}"
        "</Stmt></BkToCstmrStmt></Document>"
    ).encode()


def upload(client, content):
    return client.post("/trust/statement", files={"file": ("statement.xml", content)})


def request_float(client, **fields):
    said = client.post("/float", kind="agent", **fields)
    return client.confirm() if "seen" in client.hidden() else said


@pytest.fixture
def no_statements(at_desk):
    """Removes the test's bank accounts afterwards, because the tests share one console."""
    yield
    finance, operations = at_desk("finance"), at_desk("operations")
    finance.get("/trust")
    for name in set(re.findall(r'type="hidden" name="name" value="(\w+)"', finance.last.text)):
        finance.post("/trust/remove", name=name)
        finance.confirm()
        operations.approve(finance.last.url.path)
    assert "No statement yet" in finance.get("/trust")


def test_a_deposit_becomes_float_once_and_the_trust_account_is_reconciled(desk, town, at_desk, no_statements):
    agent, finance, operations = town.outlet("agent", "Duka la Otieno"), at_desk("finance"), at_desk("operations")
    desk.log_in("finance")
    desk.follow("Trust account")
    assert "No statement yet" in desk.see("finance-trust-empty")
    desk.follow("Float")
    desk.send("#float", number=agent, amount="50,000", reference="FT26359")
    assert "no imported bank statement has this reference" in desk.text()
    desk.press("#confirm button")
    typed = desk.path
    assert "is pending" in request_float(finance, number=agent, amount="50,000", reference="ft 263-59")
    again = ("transfer", "system:KES/issuance", f"agent:{agent}", "50000", "--bank-reference", "Ft/26359", "--yes")
    assert "already has the bank reference" in town.kibubu(*again, fails=True)
    desk.log_in("operations")
    desk.go(typed)
    seen = desk.see("approvals-float-without-evidence")
    assert "Duka la Otieno" in seen
    assert "no imported bank statement has this reference" in seen
    desk.press('[value="approve"]')
    assert "has already been used" in town.kibubu(*again, fails=True)
    assert "pending approval" in request_float(finance, number=agent, amount="700", reference="A1")
    operations.approve(finance.last.url.path)
    wait_for(lambda: "A1" in finance.get("/float"))

    today = HOME.date_of(time.time_ns())
    charges = [(today, -100, "", "SMS charge")] * 60
    lines = [(today, 5_000_000, "", "Deposit ft26359"), (today, 70_000, "", "Cash"), (today, -3_500, "", "=Fee <i>")]
    file = camt("01234567", today, today, 0, *charges, *lines, (today, 2_000_000, "FT26360", "Otieno"))
    assert "New lines: 64. Auto-matched: 1." in upload(finance, file)
    assert "New lines: 0." in upload(finance, file)
    assert ["Bank", str(today), "", "'=Fee <i>", "-35.00"] in rows_of(finance, "/trust")
    desk.log_in("finance")
    desk.follow("Trust account")
    assert "Not covered: short by" in desk.text()
    desk.press('#settle [rel="next"]')
    assert len(desk.all('#settle [name^="line:"]')) == 13
    desk.go("/trust?amount=700")
    assert "Suggested matches" in desk.see("finance-trust")
    desk.press("#suggestions button")
    assert "The items were matched." in desk.text()

    desk.follow("Float")
    desk.press("#lines a")
    line = desk.path.rpartition("=")[2]
    assert "FT26360" in desk.see("finance-float")
    desk.send("#float", number=agent)
    desk.press("#confirm button")
    from_line = desk.path
    assert "is pending" in request_float(finance, number=agent, line=line)
    desk.log_in("operations")
    desk.go(from_line)
    assert "has an unmatched line with this reference and amount" in desk.see("approvals-float")
    assert operations.http.get(desk.one("#evidence a").get_attribute("href")).content == file
    desk.press('[value="approve"]')
    wait_for(lambda: f"line:{line}" not in (finance.get("/trust") and finance.last.text))
    assert "has already been used" in request_float(finance, number=agent, line=line)
    assert town.account(f"agent:{agent}").balance_minor == 7_070_000

    desk.log_in("finance")
    desk.go("/trust")
    desk.send("#filter", text="=fee")
    desk.one('[data-select="line:"]').click()
    desk.press("#settle .primary")
    assert "The selected items differ by KES -35.00" in desk.text()
    desk.send("#settle", ".primary", note="The bank's charge")
    write_off = desk.path
    assert "another person must approve it" in finance.approve(write_off)
    desk.log_in("operations")
    desk.go("/approvals")
    assert desk.text('header a[href="/approvals"]') != "Approvals"  # It has a count.
    desk.follow("Write-off")
    assert "Difference KES -35.00" in desk.see("approvals-write-off")
    desk.press('[value="approve"]')
    assert "write-off, KES -35.00" in operations.get("/trail")
    assert "Written off so far: KES -35.00" in finance.get("/trust")
    assert "Unmatched bank lines 60 KES -60.00" in finance.get("/trust")  # They explain a part of the difference.

    desk.log_in("finance")
    desk.go("/trust/matches")
    assert "Deposit ft26359" in desk.see("finance-matches")
    desk.send("#filter", status="reference")
    desk.press("tbody a")
    assert "Duka la Otieno" in desk.see("finance-match")
    desk.send("#undo", audit_reason="Wrong agent")
    assert "Deposit ft26359" in desk.text("#suggestions")

    desk.press('[action="/trust/remove"] button')
    desk.press("#confirm button")
    assert "01234567" in finance.get("/trust")
    operations.approve(desk.path)
    assert "No statement yet" in finance.get("/trust")
    desk.go("/trust/adjustments")
    desk.see("finance-adjustments")
    desk.follow("Statement files")
    assert hashlib.sha256(file).hexdigest() in desk.see("finance-files")


def test_a_day_is_signed_off_and_a_late_account_is_named(desk, town, at_desk, no_statements):
    town.skip_after_its_first_day()
    finance, today = at_desk("finance"), HOME.date_of(time.time_ns())
    days = [today - timedelta(days=ago) for ago in range(7)]
    upload(finance, camt("OLD", days[6], days[5], 0, (days[6], 900, "", "In"), (days[5], -900, "", "Out")))
    upload(finance, camt("NEW", days[5], days[1], 0, (days[5], 900, "", "In")))
    desk.log_in("finance")
    desk.go("/trust")
    assert f"The last statement of OLD ends on {days[5]}" in desk.see("finance-trust-incomplete")
    assert not desk.all(".figure.good")
    desk.press('[action="/trust/close"] [value="OLD"]')
    desk.see("finance-close-account")
    desk.press("#close button")
    assert "Covered, with a surplus of KES 9.00" in desk.text(".figure.good")
    desk.follow("Daily reports")
    desk.follow(str(days[1]))
    desk.see("finance-report")
    desk.send("#sign", note="The move between banks is not matched yet")
    assert "Signed by finance" in desk.text()
    upload(finance, camt("NEW", days[2], days[0], 900, (days[2], -400, "", "Backdated charge")))
    desk.follow("Daily reports")
    assert "Changed since signing" in desk.see("finance-reports")
    desk.follow(str(days[1]))
    assert "have changed since the report was signed" in desk.see("finance-report-changed")
    assert ["Bank balance", "9.00"] in rows_of(finance, "/trust/report", day=str(days[1]))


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
    town's last (tests/lanes.py)."""
    ahead = Launch(environment={"LD_PRELOAD": str(FAKETIME), "FAKETIME": "+1d"})
    # On a faked monotonic clock, the nodes may elect no leader. On the real one, the console's time.sleep fails.
    real_timers = {"FAKETIME_DONT_FAKE_MONOTONIC": "1", "FAKETIME_FORCE_MONOTONIC_FIX": "0"}
    of_nodes = Launch(environment={**ahead.environment, **real_timers})
    layout = replace(town.layout, launches={**dict.fromkeys(NODE_IDS, of_nodes), REVIEW: ahead})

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
    seen = operations.get(desk.path)
    assert "Auma C." in seen
    assert "no imported bank statement shows this interest" in seen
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
    finance = at_desk("finance")
    terms = {"currency": "UGX", "from": str(today), "to": str(today), "earned": "500", "percent": "90"}
    wait_for(lambda: "Okello B." in finance.get("/interest/shares", **terms))  # the shares are calculated
    again = finance.post("/interest/shares", **terms)
    assert "already pays interest for some of these days" in again


def test_a_table_of_an_unknown_bank_is_described_in_the_preview(desk, tmp_path):
    (table := tmp_path / "benki.csv").write_text(
        "Benki Yetu\n\nSiku;Aina;Maneno;Tawi;Pesa\n02/11/2026;Kutoa;Ada ya mwezi;Voi;300,50\n"
        "03/11/2026;Kuweka;Amana FT26307QX71 Duka la Otieno;Voi;1.500,00\nUkurasa 1\n"
    )
    desk.log_in("finance")
    desk.go("/trust?currency=TZS")
    desk.send("#statement", file=table, bank_account="0123456")
    assert "choose the date format" in desk.see("finance-import-unknown")
    side = desk.one('[name^="column2_"]').get_attribute("name")
    desk.send("#layout", order="day", **{side: "side"})
    desk.send("#layout", side_kutoa="debit", side_kuweka="credit", opening="1000", closing="2199.50")
    assert "The balances add up" in desk.see("finance-import-preview")
    desk.press('[value="import"]')
    assert "New lines: 2" in desk.text()
