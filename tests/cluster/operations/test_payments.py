"""What the payment commands say of a repeat and of a disputed reversal."""

from __future__ import annotations

import pytest
from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.rails.v1.rails_pb2 import GetOutgoingPaymentResponse
from kibubu.review.v1 import review_pb2

from cluster.operations import payments
from tests.cluster.scripted import ScriptedCaller
from tests.cluster.test_without_cents import drawn, said


def test_yes_alone_does_not_say_again(monkeypatch: pytest.MonkeyPatch) -> None:
    quote = pb.QuotePaymentResponse(earlier=pb.EarlierPayment(receipt="UK55F7AQHX"))
    caller = ScriptedCaller(QuotePayment=quote, MakePayment=pb.MakePaymentResponse())
    command = ("pay", "payout", "till:123456", "0712000002", "500", "--pin", "2468", "--yes")
    assert "the same was paid at 03:00, receipt UK55F7AQHX" in said(monkeypatch, caller, *command)
    assert not caller.asked["MakePayment"].payment.again
    said(monkeypatch, caller, *command, "--again")
    assert caller.asked["MakePayment"].payment.again


@pytest.mark.parametrize("kind", [pb.PAYMENT_KIND_SEND_MONEY, pb.PAYMENT_KIND_SEND_TO_BANK])
def test_pay_shows_the_wait_and_offers_to_cancel_only_an_outgoing_payment(kind) -> None:
    caller = ScriptedCaller(MakePayment=pb.MakePaymentResponse(outcome={"wait_until_ns": 86_400 * 10**9}))
    shown = " ".join(drawn(payments.pay(caller, pb.Payment(kind=kind, currency="KES"), "2468", "", "", str)).split())
    assert "the money waits until 1970-01-02 03:00:00" in shown
    assert ("stop-payment" in shown) == (kind == pb.PAYMENT_KIND_SEND_TO_BANK)


def test_rails_show_gives_the_end_of_a_wait(monkeypatch) -> None:
    found = GetOutgoingPaymentResponse(payment={"currency": "KES", "state": 1, "not_before_time_ns": 86_400 * 10**9})
    shown = said(monkeypatch, ScriptedCaller(GetOutgoingPayment=found), "rails", "show", "UK55F7AQHX")
    assert "not sent before: 1970-01-02 00:00" in shown


def test_a_rule_is_set_in_minutes(monkeypatch: pytest.MonkeyPatch) -> None:
    caller = ScriptedCaller(SetRepeatRule=pb.OwnAccountResponse())
    said(monkeypatch, caller, "repeat-rule", "paybill:888880", "10")
    rule = caller.asked["SetRepeatRule"]
    assert (rule.handle_key, rule.business, rule.window_s) == ("paybill", "888880", 600)


@pytest.mark.parametrize(("more", "minor"), [((), None), (("500",), 50_000), (("--remove",), 0)])
def test_an_own_limit_is_shown_set_and_removed(monkeypatch, more, minor) -> None:
    caller = ScriptedCaller(ManageOwnLimit=pb.ManageOwnLimitResponse(limit={"limit_minor": 100, "next_time_ns": 1}))
    assert "KES 1.00; no limit after" in said(monkeypatch, caller, "own-limit", "0712000001", *more, "--pin", "2468")
    asked = caller.asked["ManageOwnLimit"]
    assert (asked.limit_minor if asked.HasField("limit_minor") else None) == minor


def test_an_id_is_checked_as_an_agent(monkeypatch) -> None:
    caller = ScriptedCaller(CheckIdentity=pb.CheckIdentityResponse())
    said(monkeypatch, caller, "check-id", "agent:20001", "0712000001", "--id-number", "AK345678", "--pin", "2468")
    asked = caller.asked["CheckIdentity"]
    assert (asked.agent, asked.agent_msisdn, asked.id_number) == ("20001", "", "AK345678")


def test_who_decides_reads_the_receivers_word_and_the_fee() -> None:
    one = review_pb2.Reversal(currency="KES", receiver=review_pb2.Party(name="[/b]"), dispute_time_ns=1, fee_minor=700)
    caller = ScriptedCaller(
        ListReversals=review_pb2.ListReversalsResponse(reversals=[one]),
        LookupPayment=pb.LookupPaymentResponse(outcome=pb.Outcome(receipt="UK55F7AQHX")),
    )
    shown = drawn(payments.reversals(caller))
    assert 'UK55F7AQHX: the receiver says "No, it is mine"' in shown
    assert "the fee of KES 7.00 goes back too" in shown
    assert "[/b]" in shown


def test_who_decides_reads_earlier_verdicts_and_what_was_sent_back() -> None:
    earlier = review_pb2.EarlierReversal(
        receipt="UK11111111", amount_minor=70_000, state=review_pb2.REVIEW_STATE_REFUSED, approver="baraka",
        dispute_time_ns=1,
    )  # fmt: skip
    one = review_pb2.Reversal(currency="KES", earlier=[earlier], sent_back_minor=500, sent_back_receipts=["UK22222222"])
    caller = ScriptedCaller(
        ListReversals=review_pb2.ListReversalsResponse(reversals=[one]),
        LookupPayment=pb.LookupPaymentResponse(outcome=pb.Outcome(receipt="UK55F7AQHX")),
    )
    shown = " ".join(drawn(payments.reversals(caller)).split())
    assert "the receiver has already sent back KES 5.00 (UK22222222)" in shown
    assert 'UK11111111 of KES 700.00: refused by baraka, after the receiver said "No, it is mine"' in shown
