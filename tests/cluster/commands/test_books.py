"""The books' commands on a running cluster: spans, moments, files, the trial balance, receipts."""

from __future__ import annotations

import csv
import json
from datetime import date, timedelta
from pathlib import Path

import pytest
from pypdf import PdfReader

from cluster.operations.accounts import find_account
from cluster.operations.inspection import wait_for_followers
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.reports import books
from kibubu_shared.admin.vocabulary import LEDGER_KES, AccountKind
from tests.cluster.command import kibubu
from tests.cluster.phone import Customer, pay

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]


def day_after(today: str, days: int) -> str:
    return f"{date.fromisoformat(today) + timedelta(days=days):%Y-%m-%d}"


def test_a_statement_as_a_table_and_as_files(
    cluster: Layout, operator: Caller, customer: Customer, tmp_path: Path, today: str
) -> None:
    payer, payee = customer(name="Baraka"), customer(name="Zawadi")
    receipts = [pay(operator, payer, payee, amount_minor).receipt for amount_minor in (10_000, 20_000, 50_000)]
    span = ("--from", today, "--to", today)
    shown = kibubu(cluster, "statement", payer, *span)
    for text in ("-100.00", "-200.00", "-500.00", "Zawadi", "9,186.00", "opening balance", *receipts):
        assert text in shown, shown
    assert "-100.00" not in kibubu(cluster, "statement", payer, "--to", day_after(today, -1))
    assert kibubu(cluster, "statement", payer, "--limit", 1).count("/") < shown.count("/")
    written = kibubu(cluster, "statement", payer, *span, "--csv", tmp_path / "s.csv")
    with (tmp_path / "s.csv").open(encoding="utf-8", newline="") as file:
        rows = list(csv.DictReader(file))
    assert written.startswith(f"{len(rows)} lines in")
    assert sum(int(row["amount"].replace(".", "")) for row in rows) == find_account(operator, payer).balance_minor
    assert [row["receipt"] for row in rows if row["other_name"] == "Zawadi"] == receipts[::-1]
    kibubu(cluster, "statement", payer, "--pdf", tmp_path / "s.pdf")
    text = PdfReader(tmp_path / "s.pdf").pages[0].extract_text()
    assert "Baraka" in text
    assert all(receipt in text for receipt in receipts)
    assert "Opening balance 0.00, closing balance 9,186.00" in text


def test_what_an_account_had(cluster: Layout, operator: Caller, customer: Customer, today: str) -> None:
    payer = customer(name="Baraka")
    assert "KES 10,000.00, available 10,000.00" in kibubu(cluster, "balance", payer)
    assert kibubu(cluster, "balance", payer, "--at", day_after(today, -1)).endswith("KES 0.00\n")
    assert kibubu(cluster, "balance", payer, "--at", f"{day_after(today, 1)} 00:00").endswith("KES 10,000.00\n")


def test_the_trial_balance_balances_and_has_the_day(
    cluster: Layout, operator: Caller, customer: Customer, today: str
) -> None:
    payer, payee = customer(), customer()
    before = {row.kind: row for row in books.trial_balance(operator, None) if row.ledger == LEDGER_KES}
    pay(operator, payer, payee, 50_000)
    after = {row.kind: row for row in books.trial_balance(operator, None) if row.ledger == LEDGER_KES}

    def grown(*columns: str) -> dict[int, tuple[int, ...]]:
        return {
            kind: tuple(getattr(after[kind], one) - getattr(before[kind], one) for one in columns) for kind in after
        }

    moved = grown("debits_minor", "credits_minor")
    assert moved[AccountKind.CUSTOMER] == (50_700, 50_000)
    assert (moved[AccountKind.FEE_REVENUE], moved[AccountKind.EXCISE_DUTY]) == ((0, 609), (0, 91))
    assert sum(debits for debits, _ in moved.values()) == sum(credits_ for _, credits_ in moved.values())
    assert grown("span_debits_minor", "span_credits_minor") == moved
    shown = kibubu(cluster, "trial-balance", "--day", today)
    assert "KES, end of" in shown
    assert "UGX, end of" in shown  # each ledger by itself
    assert "fee_revenue" in shown
    before_it_began = books.trial_balance(operator, date.fromisoformat(day_after(today, -2)))  # perhaps yesterday
    assert all(row.debits_minor == row.credits_minor == row.span_debits_minor == 0 for row in before_it_began)


def test_a_receipt_leads_to_its_payment(cluster: Layout, operator: Caller, customer: Customer) -> None:
    payer, payee = customer(), customer(name="Zawadi")
    outcome = pay(operator, payer, payee, 50_000)
    shown = kibubu(cluster, "receipt", outcome.receipt)
    assert f"{outcome.receipt} send_money of KES 500.00 from {payer} to {payee} Zawadi on " in shown
    other = outcome.receipt[:-1] + ("A" if outcome.receipt[-1] != "A" else "B")
    assert f"no payment has the receipt {other}" in kibubu(cluster, "receipt", other, fails=True)
    assert "ten letters and digits" in kibubu(cluster, "receipt", "ABC", fails=True)


def test_the_feed_as_lines_of_json(cluster: Layout, operator: Caller, customer: Customer) -> None:
    outcome = pay(operator, customer(name="Baraka"), customer(name="Zawadi"), 50_000)
    wait_for_followers(cluster, operator)
    lines = [json.loads(line) for line in kibubu(cluster, "feed", "--from", outcome.position).splitlines()]
    told = lines[0]["payment"]
    assert (told["payer_name"], told["outcome"]["receipt"]) == ("Baraka", outcome.receipt)
    transfers = kibubu(cluster, "feed", "--from", outcome.position, "--transfers").splitlines()
    assert [json.loads(line)["offset"] for line in transfers[:3]] == [1, 2, 3]


def test_two_operators_take_a_payment_back_by_what_the_customer_can_read_out(
    cluster: Layout, operator: Caller, customer: Customer
) -> None:
    payer, payee = customer(name="Baraka"), customer(name="Zawadi")
    receipt = pay(operator, payer, payee, 50_000).receipt
    proposed = kibubu(cluster, "reversal", "propose", receipt, "--as", "amina").split()[-1]
    line = next(line for line in kibubu(cluster, "reversal", "list").splitlines() if receipt in line)
    assert proposed in line
    assert "no payment has the receipt" in kibubu(cluster, "reversal", "approve", "UK55F7AQHX", fails=True)
    approved = kibubu(cluster, "reversal", "approve", receipt, "--as", "baraka")
    assert kibubu(cluster, "reversal", "approve", proposed, "--as", "baraka") == approved
    assert "KES 9,993.00, available" in kibubu(cluster, "balance", f"0{payer[3:]}")  # the fee stays


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (("statement", "254712000001", "--from", "2026-11-24", "--to", "2026-11-23"), "--to: is before --from"),
        (("statement", "254712000001", "--from", "24.11.2026"), "--from"),
        (("statement", "254712000001", "--csv", "a", "--pdf", "b"), "not both"),
        (("balance", "254712000001", "--at", "yesterday"), "--at: must be a date"),
        (("trial-balance", "--day", "today"), "--day"),
    ],
)
def test_what_cannot_be_asked(cluster: Layout, arguments: tuple[str, ...], said: str) -> None:
    assert said in kibubu(cluster, *arguments, fails=True)
