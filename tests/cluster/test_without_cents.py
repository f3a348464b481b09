"""What commands ask and say in a currency without cents; and statements that tie while payments go on."""

from __future__ import annotations

import csv
from pathlib import Path

import pytest
from click.testing import CliRunner
from kibubu.bulk.v1 import bulk_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.review.v1 import review_pb2
from pypdf import PdfReader
from rich.console import Console

from cluster import cli
from cluster.fraud import review
from cluster.operations import payments
from cluster.output import Report
from kibubu_shared.admin.layout import Layout
from tests.cluster.scripted import ScriptedCaller, answer_commands

NAKATO = ledger_pb2.Account(
    account_number=12, name="Nakato", ledger=800, balance_minor=90_000, available_minor=85_000,
    usage=ledger_pb2.Usage(tier=1, day_minor=5_000, left_today_minor=-1),
)  # fmt: skip
ACCOUNTS = ledger_pb2.LookupAccountsResponse(accounts=[ledger_pb2.Account(), NAKATO])
ID = "01" * 16


def said(monkeypatch: pytest.MonkeyPatch, caller: ScriptedCaller, *arguments: object) -> str:
    """What `kibubu` prints when this cluster answers."""
    answer_commands(monkeypatch, caller)
    result = CliRunner().invoke(cli.main, [str(argument) for argument in arguments])
    assert result.exit_code == 0, result.output
    return result.output


def drawn(shown: Report) -> str:
    console = Console(width=200)
    with console.capture() as capture:
        console.print(shown.text)
    return capture.get()


def test_a_payment(monkeypatch: pytest.MonkeyPatch) -> None:
    outcome = payments_pb2.Outcome(status_name="ok", amount_minor=5_000, fee_minor=120, payer_available_minor=84_880)
    caller = ScriptedCaller(
        QuotePayment=payments_pb2.QuotePaymentResponse(
            fee_minor=120, payee_fee_minor=30, commission_minor=40, payee_currency="KES", payee_amount_minor=17_500
        ),
        MakePayment=payments_pb2.MakePaymentResponse(outcome=outcome),
    )
    command = ("pay", "send", "256772000001", "256772000002", "5000", "--currency", "UGX", "--pin", "2468", "--yes")
    shown = said(monkeypatch, caller, *command)
    paid = caller.asked["MakePayment"].payment
    assert (paid.amount_minor, paid.currency) == (5_000, "UGX")
    assert "UGX 5,000 to 256772000002, fee 120, the business pays a fee of 30 out" in shown
    assert "commission 40, arrives as KES 175.00" in shown
    assert "ok: UGX 5,000, fee 120; available 84,880;" in shown


def test_an_amount_is_refused_before_anything_is_asked() -> None:
    for amount, currency in (("50.50", "UGX"), ("1.234", "KES")):
        command = ["pay", "send", "256772000001", "256772000002", amount, "--currency", currency, "--pin", "2468"]
        result = CliRunner().invoke(cli.main, command)
        assert (result.exit_code, f"write {currency} with" in result.output) == (2, True), result.output


def test_a_command_reads_amounts_as_the_clusters_country_writes_them(tmp_path: Path) -> None:
    file = Layout(tmp_path, 7100).config_file("n1")
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text('[operator]\ncountry = "SN"\n')
    command = ["--home", str(tmp_path), "pay", "send", "771234567", "771234568", "1,000", "--currency", "XOF"]
    assert "write XOF without decimals" in CliRunner().invoke(cli.main, command).output


def test_a_transfer_is_in_the_currency_of_its_accounts(monkeypatch: pytest.MonkeyPatch) -> None:
    result = ledger_pb2.TransferResult(position=7, debit_balance_minor=85_000, credit_balance_minor=95_000)
    caller = ScriptedCaller(
        LookupAccounts=ACCOUNTS, CreateTransfers=ledger_pb2.CreateTransfersResponse(results=[result])
    )
    shown = said(monkeypatch, caller, "transfer", "256772000001", "256772000002", "5000")
    (sent,) = caller.asked["CreateTransfers"].transfers
    assert (sent.amount_minor, sent.ledger) == (5_000, 800)
    assert "UGX 5,000 moved at position 7; 256772000001 has 85,000, 256772000002 has 95,000" in shown


def test_what_is_stopped_and_taken_back(monkeypatch: pytest.MonkeyPatch) -> None:
    original = payments_pb2.LookupPaymentResponse(
        found=True, payment=payments_pb2.Payment(payment_id=bytes.fromhex(ID), currency="UGX", amount_minor=5_000),
        outcome=payments_pb2.Outcome(amount_minor=5_000, fee_minor=120, receipt="UK55F7AQHX"),
    )  # fmt: skip
    caller = ScriptedCaller(
        LookupPayment=original,
        ProposeReversal=review_pb2.ProposeReversalResponse(outcome=payments_pb2.Outcome(amount_minor=3_000)),
        StopPayment=payments_pb2.StopPaymentResponse(
            payment=payments_pb2.Stoppable(amount_minor=5_000, payee_name="Otim"), payer_available_minor=90_000
        ),
        ListReversals=review_pb2.ListReversalsResponse(
            reversals=[review_pb2.Reversal(currency="RWF", amount_minor=3_000)]
        ),
    )
    assert "UGX 3,000 are reserved" in said(monkeypatch, caller, "reversal", "propose", "UK55F7AQHX", "3000")
    assert caller.asked["ProposeReversal"].amount_minor == 3_000
    assert "UGX 3,000 are reserved" in said(monkeypatch, caller, "reversal", "propose", ID)
    assert caller.asked["ProposeReversal"].amount_minor == 0  # all that is left
    stopped = said(monkeypatch, caller, "stop-payment", "256772000001", ID, "--currency", "UGX")
    assert "stopped: UGX 5,000 to Otim; available 90,000" in stopped
    assert caller.asked["StopPayment"].currency == "UGX"
    assert "of UGX 5,000 from" in said(monkeypatch, caller, "receipt", "UK55F7AQHX")
    assert "fee 120," in said(monkeypatch, caller, "receipt", "UK55F7AQHX")
    assert "RWF 3,000" in drawn(payments.reversals(caller))


def test_an_account(monkeypatch: pytest.MonkeyPatch) -> None:
    caller = ScriptedCaller(LookupAccounts=ACCOUNTS)
    assert "Nakato (#12): UGX 90,000, available 85,000" in said(monkeypatch, caller, "balance", "256772000001")
    assert {(handle.value, handle.ledger) for handle in caller.asked["LookupAccounts"].handles} > {
        ("256772000001", 404), ("256772000001", 800),
    }  # fmt: skip
    assert "used        day 5,000, week 0" in said(monkeypatch, caller, "account", "show", "256772000001")


def test_a_batch(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    file, unpaid = tmp_path / "salaries.csv", tmp_path / "unpaid.csv"
    file.write_text("phone,amount\n256772000001,5000\n", encoding="utf-8")
    batch = bulk_pb2.Batch(batch_id="may", currency="UGX", rows=1, total_minor=5_000, state=2, payer="till:1")
    row = bulk_pb2.RowOutcome(decided=True, row=bulk_pb2.Row(row=1, payee="256772000001", amount_minor=5_000))
    ok = bulk_pb2.BULK_STATUS_OK
    caller = ScriptedCaller(
        SubmitBatch=bulk_pb2.SubmitBatchResponse(status=ok, batch=batch),
        GetBatch=bulk_pb2.GetBatchResponse(status=ok, batch=batch, rows=[row]),
        ListBatches=bulk_pb2.ListBatchesResponse(batches=[batch]),
    )
    shown = said(monkeypatch, caller, "bulk", "submit", file, "--from", "till:1", "--currency", "UGX")
    asked = caller.asked["SubmitBatch"]
    assert (asked.currency, asked.rows[0].amount_minor) == ("UGX", 5_000)
    assert "may: 1 rows, UGX 5,000 from till:1" in shown
    shown = said(monkeypatch, caller, "bulk", "show", "may", "--unpaid", unpaid)
    assert "0 of 1 rows paid: UGX 0 and fees of 0\n" in shown
    assert " 5,000 " in shown
    assert "256772000001,5000," in unpaid.read_text(encoding="utf-8")
    assert "UGX 5,000" in said(monkeypatch, caller, "bulk", "list")


def test_the_trial_balance(monkeypatch: pytest.MonkeyPatch) -> None:
    rows = [ledger_pb2.TrialBalanceRow(ledger=800, kind=1, debits_minor=5_000, credits_minor=5_000)]
    caller = ScriptedCaller(GetTrialBalance=ledger_pb2.GetTrialBalanceResponse(rows=rows))
    shown = said(monkeypatch, caller, "trial-balance")
    assert " 5,000 " in shown
    assert "50.00" not in shown


def test_held_payments() -> None:
    """Of a remittance: its payee's account is in another currency."""
    held = review_pb2.HeldPayment(
        payment_id=bytes(16), currency="UGX", amount_minor=5_000, fee_minor=120,
        payer=review_pb2.Party(name="Nakato", balance_minor=90_000),
        payee=review_pb2.Party(name="Otieno", balance_minor=90_000, currency="KES"),
    )  # fmt: skip
    items = [review_pb2.HistoryItem(amount_minor=7_000, balance_after_minor=90_000)]
    answer = review_pb2.GetHeldPaymentResponse(found=True, payment=held, payer_history=items, payee_history=items)
    caller = ScriptedCaller(
        ListHeldPayments=review_pb2.ListHeldPaymentsResponse(payments=[held], waiting_total=1), GetHeldPayment=answer
    )
    assert "UGX 5,000" in drawn(review.queue(caller, 10))
    shown = drawn(review.show(caller, bytes(16)))
    for text in ("UGX 5,000 and a fee of 120,", "UGX 90,000, free 0", "+7,000 ", "KES 900.00, free 0.00", "+70.00 "):
        assert text in shown, text


def statement_of(*amounts_minor: int, opening_minor: int) -> ledger_pb2.GetStatementResponse:
    """Newest first, as the ledger tells it of account 12."""
    answer, balance_minor = ledger_pb2.GetStatementResponse(), opening_minor
    for position, amount_minor in enumerate(amounts_minor, 1):
        balance_minor += amount_minor
        debit, credit = (12, 13) if amount_minor < 0 else (13, 12)
        stored = ledger_pb2.StoredTransfer(
            transfer=ledger_pb2.Transfer(
                debit_account=debit, credit_account=credit, amount_minor=abs(amount_minor), ledger=800
            ),
            result=ledger_pb2.TransferResult(
                position=position, debit_balance_minor=balance_minor, credit_balance_minor=balance_minor
            ),
        )
        answer.transfers.insert(0, stored)
        answer.receipts.append("")
    return answer


@pytest.mark.parametrize("span", [(), ("--from", "2026-11-01"), ("--to", "2026-11-24")])
def test_a_pdf_ties_although_payments_go_on(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, span: tuple[str, ...]
) -> None:
    """The balance that is looked up beside the lines is of another moment."""
    caller = ScriptedCaller(
        LookupAccounts=ACCOUNTS, GetStatement=statement_of(-5_000, 20_000, -1_000, opening_minor=60_000),
        GetBalanceAt=ledger_pb2.GetBalanceAtResponse(balance_minor=123),
    )  # fmt: skip
    said(monkeypatch, caller, "statement", "#12", "--pdf", tmp_path / "s.pdf", *span)
    text = PdfReader(tmp_path / "s.pdf").pages[0].extract_text()
    assert "UGX" in text
    assert "Opening balance 60,000, closing balance 74,000" in text


def test_a_pdf_without_lines_has_one_balance(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    caller = ScriptedCaller(
        LookupAccounts=ACCOUNTS, GetStatement=statement_of(opening_minor=0),
        GetBalanceAt=ledger_pb2.GetBalanceAtResponse(balance_minor=85_000),
    )  # fmt: skip
    for span, balance in ((("--from", "2026-11-01"), "85,000"), ((), "0")):
        said(monkeypatch, caller, "statement", "#12", "--pdf", tmp_path / "s.pdf", *span)
        text = PdfReader(tmp_path / "s.pdf").pages[0].extract_text()
        assert f"Opening balance {balance}, closing balance {balance}" in text


def test_a_statement_for_programs_and_on_the_screen(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    caller = ScriptedCaller(LookupAccounts=ACCOUNTS, GetStatement=statement_of(-5_000, opening_minor=60_000))
    said(monkeypatch, caller, "statement", "#12", "--csv", tmp_path / "s.csv")
    with (tmp_path / "s.csv").open(encoding="utf-8", newline="") as file:
        (row,) = csv.DictReader(file)
    assert (row["amount"], row["balance"]) == ("-5000", "55000")
    assert " -5,000 " in said(monkeypatch, caller, "statement", "#12")
