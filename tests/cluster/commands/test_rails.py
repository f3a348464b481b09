"""`kibubu rails`, against a scripted leader."""

from __future__ import annotations

import json
from typing import Any

import pytest
from click.testing import CliRunner
from kibubu.rails.v1 import rails_pb2 as pb

from cluster.cli import main
from tests.cluster.scripted import ScriptedCaller, answer_commands

PAYMENT = pb.OutgoingPayment(
    payment_id=b"\x07" * 16, receipt="UK55F7AQHX", partner="alpha", state=pb.STATE_NEEDS_REVIEW, payer_account=5,
    recipient="254712000007", amount_minor=5_000, currency="KES", create_time_ns=1_795_500_000 * 10**9,
    review_reason="The partner has not confirmed the outcome.",
    resolutions=[pb.RESOLUTION_DELIVERED, pb.RESOLUTION_REFUND],
)  # fmt: skip


def scripted(**more: Any) -> ScriptedCaller:
    change = pb.Change(time_ns=PAYMENT.create_time_ns, state=pb.STATE_SENDING, author="connector", detail="<b>502")
    return ScriptedCaller(
        ListOutgoingPayments=pb.ListOutgoingPaymentsResponse(payments=[PAYMENT], total=300),
        GetOutgoingPayment=pb.GetOutgoingPaymentResponse(payment=PAYMENT, changes=[change]),
        ProposeResolution=pb.ProposeResolutionResponse(proposal_id="20261124-0123456789"),
        **more,
    )


def rails(*words: str) -> str:
    result = CliRunner().invoke(main, ["rails", *words], catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.stdout


def test_pending_payment_is_listed_shown_and_resolved(monkeypatch: pytest.MonkeyPatch) -> None:
    answer_commands(monkeypatch, caller := scripted())
    assert "1 of 300" in rails("pending", "--review")
    assert caller.asked["ListOutgoingPayments"].only_review
    assert "sending by connector: <b>502" in rails("show", PAYMENT.payment_id.hex())
    assert caller.asked["GetOutgoingPayment"].payment_id == PAYMENT.payment_id
    shown = json.loads(rails("show", PAYMENT.receipt, "-o", "json"))["payment"]
    assert (shown["state"], shown["resolutions"]) == ("needs_review", ["delivered", "refund"])
    assert "proposal approve 20261124-0123456789" in rails("resolve", PAYMENT.receipt, "refund", "--evidence", "Line 7")
    assert caller.asked["ProposeResolution"].resolution == pb.RESOLUTION_REFUND


def test_report_adds_up_all_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    first = pb.GetPartnerReportResponse(payments=[PAYMENT], next_page_token="1")
    last = pb.GetPartnerReportResponse(payments=[PAYMENT], prepaid_minor=70_000)
    answer_commands(monkeypatch, scripted(GetPartnerReport=iter([first, last] * 2)))
    words = "report", "alpha", "--day", "2026-11-24", "--currency", "KES"
    assert "needs_review: 2 for KES 100.00\nPrepaid balance now: KES 700.00" in rails(*words)
    totals = json.loads(rails(*words, "-o", "json"))["totals"]
    assert totals == [{"state": "needs_review", "count": 2, "amount_minor": 10_000}]
