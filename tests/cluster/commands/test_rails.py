"""`kibubu rails`, against a leader in this process."""

from __future__ import annotations

import json

import pytest
from click.testing import CliRunner
from kibubu.rails.v1 import rails_pb2 as pb

from cluster.cli import main
from cluster.operations import documents
from kibubu_client.country_clock import HOME
from node.products.rails.jobs.crediting import IncomingPayments
from node.products.rails.servicer import staff
from node.service.supervision import Jobs
from tests.cluster.scripted import answer_commands
from tests.service.products.rails.exchange import FUNDS_MINOR
from tests.service.products.rails.hub import AMOUNT_MINOR, BANK, BILL
from tests.service.products.rails.hub_caller import hub_caller
from tests.service.test_restored_log import restored

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler


@pytest.fixture
def caller(tmp_path, monkeypatch):
    monkeypatch.setattr(staff, "BATCH_MAX", 1)  # Every list has several pages.
    with hub_caller(tmp_path) as caller:
        answer_commands(monkeypatch, caller)
        yield caller


def rails(*words: str, exit_code: int = 0) -> str:
    result = CliRunner().invoke(main, ["rails", *words], catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result.output


def approve(caller, *words: str) -> None:
    proposal_id = json.loads(rails(*words, "-o", "json"))["proposal_id"]
    assert caller.run(caller.hub.approve(proposal_id)).outcome == "ok"


def test_pending_payments_are_listed_shown_resolved_and_reported(caller):
    hub, day = caller.hub, str(HOME.date_of(caller.hub.leader.now_ns))
    bank, bill = (caller.run(hub.leader.pay(number, **one)) for number, one in ((1, BANK), (2, BILL)))
    caller.run(hub.claims())
    caller.run(hub.report(1, pb.OUTCOME_UNKNOWN, partner="hub", detail="[b]502"))
    caller.run(hub.report(2, pb.OUTCOME_ACCEPTED, partner="hub", discount_minor=700))
    caller.run(hub.receive(amount_minor=100))
    caller.run(hub.wait(1_000))
    assert "Pending payments: 2" in rails("pending", "--review")
    assert "KES 500.00 to 0000014579 at First Bank" in (shown := rails("show", bank.receipt))
    assert "sending by connector: [b]502" in shown
    shown = json.loads(rails("show", f"{1:032x}", "-o", "json"))["payment"]
    assert (shown["state"], shown["resolutions"]) == ("needs_review", ["delivered", "refund"])
    approve(caller, "resolve", bank.receipt, "refund", "--evidence", "Line 7")
    approve(caller, "resolve", bill.receipt, "delivered", "--evidence", "Line 8")
    report = "report", "hub", "--day", day, "--currency", "KES"
    assert rails(*report).splitlines()[-2:] == ["in, credited: 1 for KES 1.00", "out, settled: 1 for KES 500.00"]
    assert [len(json.loads(rails(*report, "-o", "json"))[name]) for name in ("entries", "incoming")] == [2, 1]
    assert rails(*report, "--current").splitlines()[-5:] == [
        "failed: 1 for KES 500.00", "settled: 1 for KES 500.00", "incoming_credited: 1 for KES 1.00",
        "Discounts: KES 7.00", "Owed to the partner now: KES 492.00",
    ]  # fmt: skip


def test_payments_are_cancelled_resolved_in_bulk_and_given_tokens(caller, monkeypatch):
    monkeypatch.setattr(staff, "BATCH_MAX", 2)
    hub, why = caller.hub, ("--evidence", "Line 7")
    unsent, *sent = (caller.run(hub.leader.pay(n, **BILL, amount_minor=10_000 * n)).receipt for n in (1, 2, 3))
    assert "has KES 100.00" in rails("cancel", unsent, *why)
    assert len(caller.run(hub.claims())) == 2
    caller.run(hub.wait(1_000))
    approve(caller, "resolve", *sent, "delivered", *why)
    approve(caller, "resolve", sent[0], "delivered", "--token", "12 34", "--token", "56", *why)
    assert (hub.available("hub"), hub.events()[-1].token.tokens) == (50_000, ["12 34", "56"])


def test_statement_is_reconciled_and_its_difference_is_settled(caller, tmp_path):
    file, day = tmp_path / "hub.csv", HOME.date_of(caller.hub.leader.now_ns)
    file.write_text(f"date,reference,amount\n{day},[b]R1,ten\n")
    assert "line 2" in rails("reconcile", "hub", str(file), "--currency", "KES", exit_code=1)
    file.write_text(f"date,reference,Worth\n{day},[b]R1,10.00\n")
    assert "[b]R1" in rails("reconcile", "hub", str(file), "--currency", "KES", "--column", "amount=Worth")
    (found,) = json.loads(rails("differences", "--currency", "KES", "-o", "json"))["differences"]
    approve(caller, "settle", found["difference_id"], "--by", "customer", "--account", "0712000002", "--evidence", "x")
    assert caller.hub.available("otieno") == FUNDS_MINOR - 1_000
    assert "No difference" in rails("differences", "--currency", "KES")


def test_recovery_asks_for_statements_and_approvals_before_it_resumes(caller, tmp_path, monkeypatch):
    def recover(*options):
        return json.loads(rails("recover", "--yes", "-o", "json", *options))

    monkeypatch.setattr(staff, "BATCH_MAX", 2)  # Both mismatches are recorded in one call.
    hub, file, day = caller.hub, tmp_path / "hub.csv", HOME.date_of(caller.hub.leader.now_ns)
    file.write_text(f"date,reference,direction,amount,party\n{day},A,in,7.00,0712000002\n{day},B,out,9.00,\n")
    restored(hub.node)
    assert [one["partner"] for one in recover("--statement", "silent=none")["partners"]] == ["hub"]
    step = recover("--statement", f"hub={file}", "--write-off")
    assert "has only KES 0.00" in step["refusals"][0]
    caller.run(hub.approve(*step["proposal_ids"]))
    caller.run(hub.parts.shared(IncomingPayments).poll())
    assert (hub.available("otieno"), recover()["next_step"]) == (FUNDS_MINOR + 700, "settle")
    job = hub.leader.view.cached(Jobs)["partner-payments"]
    assert (job.is_paused(), recover("--leave-open")["next_step"], job.is_paused()) == (True, "", False)


def test_recovery_leaves_alone_what_the_restore_did_not_cause(caller, tmp_path):
    hub, file, day = caller.hub, tmp_path / "hub.csv", HOME.date_of(caller.hub.leader.now_ns)
    caller.run(hub.buy(1, **BANK))
    caller.run(hub.claims())
    caller.run(hub.report(1, pb.OUTCOME_FAILED, partner="hub", provider_reference="A"))
    documents.set_job_paused(caller, "partner-payments", is_paused=True)
    restored(hub.node)
    words = "recover", "--yes", "--statement", "silent=none", "--statement", f"hub={file}"
    file.write_text("date,reference,amount\n2026-01-31,A,7.00\n")
    assert "has no payment from" in rails(*words, exit_code=1)
    file.write_text(f"date,reference,amount\n{day},A,7.00\n")
    assert "need a decision: 1" in rails(*words)
    assert "An operator paused partner-payments" in rails(*words, "--leave-open")
    assert hub.leader.view.cached(Jobs)["partner-payments"].is_paused()


def test_payment_in_suspense_is_listed_and_allocated(caller):
    caller.run(caller.hub.receive(payee="0712000009"))
    assert "Ada Obi" in rails("suspense", "--currency", "KES")
    (payment,) = json.loads(rails("suspense", "--currency", "KES", "-o", "json"))["payments"]
    approve(caller, "allocate", payment["incoming_id"], "0712000002", "--evidence", "The sender called")
    assert caller.hub.available("otieno") == FUNDS_MINOR + AMOUNT_MINOR
    assert "is empty" in rails("suspense", "--currency", "KES")


def test_payment_that_was_taken_back_is_listed_and_closed(caller):
    caller.run(caller.hub.receive())
    caller.run(caller.hub.amend())
    assert "taken_back" in rails("incoming", "--currency", "KES")
    (payment,) = json.loads(rails("incoming", "--currency", "KES", "-o", "json"))["payments"]
    approve(caller, "resolve-incoming", payment["incoming_id"], "close", "--evidence", "Line 9")
    assert "No incoming payment" in rails("incoming", "--currency", "KES")


def test_bank_account_is_registered_shown_and_removed(caller):
    assert "all of --bank" in rails("bank-account", "till:123456", "--bank", "first", exit_code=2)
    approve(caller, "bank-account", "till:123456", "--bank", "first", "--number", "0000014579", "--holder", "Shop Ltd")
    assert "0000014579 of Shop Ltd at First Bank" in rails("bank-account", "till:123456")
    approve(caller, "bank-account", "till:123456", "--remove")
    assert "no registered bank account" in rails("bank-account", "till:123456")
