"""What the pages show, and that nothing in them becomes markup."""

from __future__ import annotations

import re
from typing import Any

from fraud.review_page.logins import Login
from kibubu.review.v1 import review_pb2

from fraud.review_page import pages

WHO = Login("amina", "hash", "form-token", 0.0)


def held(**changes: Any) -> review_pb2.GetHeldPaymentResponse:
    party = review_pb2.Party(account_number=1, name="<b>Wanjiku</b>")
    payment = review_pb2.HeldPayment(
        payment_id=b"\1" * 16, state=review_pb2.REVIEW_STATE_WAITING, payer=party, payee=party, currency="KES",
        amount_minor=150_000, reasons=["payee_is_new", "rule_cap"], analysts_needed=2,
        opinions=[review_pb2.Opinion(verdict=review_pb2.VERDICT_REFUSE, analyst="<i>", comment="<script>")],
    )  # fmt: skip
    items = [
        review_pb2.HistoryItem(timestamp_ns=n * 10**9, amount_minor=n, is_debit=bool(n % 2), other_name="<x>")
        for n in (3, 2, 1)
    ]
    links = [
        review_pb2.Link(from_account=1, to_account=n, from_name="<y>", to_name="<z>", payments=1, amount_minor=n)
        for n in range(2, 9)
    ]
    return review_pb2.GetHeldPaymentResponse(payment=payment, payer_history=items, payee_history=[], links=links)


def test_what_people_wrote_is_never_markup() -> None:
    html = pages.payment(WHO, held(), "<u>")
    assert not re.search(r"<(b>W|i>|script|x>|y>|z>|u>)", html)
    assert "the payer has not paid this account lately" in html
    assert "the amount is above the cap" in html
    assert html.count("<svg") == 2
    assert "nothing yet" in html


def test_pictures_of_nothing_of_one_and_of_no_time_at_all() -> None:
    answer = held()
    del answer.payer_history[:], answer.links[1:]
    answer.payer_history.extend([review_pb2.HistoryItem(timestamp_ns=5, amount_minor=1, balance_after_minor=-1)] * 3)
    html = pages.payment(WHO, answer)
    assert ("nothing yet" in html, html.count("<svg"), "nan" in html) == (True, 2, False)


def test_a_payee_who_is_in_no_link_is_drawn_too() -> None:
    answer = held()
    answer.payment.payee.MergeFrom(review_pb2.Party(account_number=99, name="Otieno"))
    assert ">Otieno</text>" in pages.payment(WHO, answer)


def test_payments_are_listed_in_the_time_of_their_texts() -> None:
    answer = held()
    answer.payer_history[0].is_pending, answer.payer_history[0].balance_after_minor = True, 1_234_500
    html = pages.payment(WHO, answer)
    newest, *others = re.findall(r'<tr><td class="time">.*?</tr>', re.sub(r">\s+<", "><", html))
    assert len(others) == 2
    assert re.findall(r">([^<>]+)<", newest) == ["1970-01-01 03:00:03", "-0.03", "reserved", "&lt;x&gt;", "12,345.00"]
    assert "highest 12,345.00" in html


def test_shillings_without_cents_are_not_divided() -> None:
    """And a remittance's payee has another currency than the payment."""
    answer = held()
    answer.payment.currency, answer.payment.amount_minor, answer.payment.fee_minor = "UGX", 5_000, 1_200
    answer.payment.payer.balance_minor = 90_000
    answer.payment.payee.MergeFrom(review_pb2.Party(currency="KES", balance_minor=90_000))
    answer.payer_history[0].balance_after_minor = 1_234_500
    answer.links[0].amount_minor, answer.links[0].currency = 7_000, "RWF"
    html = pages.payment(WHO, answer)
    for said in (
        "UGX 5,000 and a fee of 1,200 from", "balance UGX 90,000, free 0.", "balance KES 900.00, free 0.00.",
        "highest 1,234,500<", "RWF 7,000 in 1 payment(s)", "UGX 3 in 1 payment(s)",
    ):  # fmt: skip
        assert said in html, said
    assert ">UGX 5,000</td>" in pages.queue(WHO, [answer.payment], 1, 0)


def test_each_account_has_the_time_of_its_own_country() -> None:
    answer, midnight_in_lagos_ns = held(), 23 * 3_600 * 10**9
    payment = answer.payment
    payment.currency, payment.payee.currency = "NGN", "KES"
    payment.held_time_ns = answer.payer_history[0].timestamp_ns = midnight_in_lagos_ns - 1
    payment.expire_time_ns = payment.payee.create_time_ns = midnight_in_lagos_ns
    html = pages.payment(WHO, answer)
    assert "held 1970-01-01 23:59:59, ends by itself 1970-01-02 00:00:00" in html
    assert "since 1970-01-02 02:00:00" in html
    assert all(">1970-01-01 23:59:59</td>" in page for page in (html, pages.queue(WHO, [payment], 1, 0)))
