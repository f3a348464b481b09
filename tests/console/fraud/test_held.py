"""What the analysts' pages show, and that nothing in them becomes markup."""

import re

import pytest
from kibubu.review.v1 import review_pb2

from console.web.context import RequestContext
from kibubu_shared.admin.access.console_users import new_analyst_token
from tests.console.client import text_of

PAYMENT = "/payments/" + "01" * 16


@pytest.fixture
def answer():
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
    return review_pb2.GetHeldPaymentResponse(found=True, payment=payment, payer_history=items, links=links)


@pytest.fixture
def page(served, answer, monkeypatch):
    """The page of the ledger's `answer` as it is by then; with a form, the answer to that."""

    def ask(_visit, request):
        queue = review_pb2.ListHeldPaymentsResponse(payments=[answer.payment], waiting_total=1)
        return {review_pb2.GetHeldPaymentRequest: answer, review_pb2.ListHeldPaymentsRequest: queue}[type(request)]

    def shown(path=PAYMENT, **form):
        (client.post if form else client.get)(path, **form)
        return client.last.text.replace("\N{NO-BREAK SPACE}", " ")

    monkeypatch.setattr(RequestContext, "ask", ask)
    client = served.client()
    client.post("/login", token=new_analyst_token(served.parts.config.file.analysts_file, "amina"))
    return shown


def test_what_people_wrote_is_never_markup(page):
    html, queue = page(verdict="maybe", comment='"><u>'), page("/")
    assert not re.search(r"<(b>W|i>|script>|x>|y>|z>|u>)", html + queue)
    assert all(f"&lt;{tag}&gt;" in html for tag in ("b", "i", "script", "x", "z", "u"))
    assert "&lt;b&gt;Wanjiku" in queue
    assert "the payer has not paid this account lately" in html
    assert "the amount is above the cap" in html
    assert html.count("<svg") == 2
    assert "No payments yet" in html


def test_pictures_of_nothing_of_one_and_of_no_time_at_all(page, answer):
    del answer.payer_history[:], answer.links[1:]
    answer.payer_history.extend([review_pb2.HistoryItem(timestamp_ns=5, amount_minor=1, balance_after_minor=-1)] * 3)
    pictures = re.findall("<svg.*?</svg>", page(), re.DOTALL)
    assert [bool(re.search(r"nan|inf", one)) for one in pictures] == [False, False]


def test_a_payee_who_is_in_no_link_is_drawn_too(page, answer):
    answer.payment.payee.MergeFrom(review_pb2.Party(account_number=99, name="Otieno"))
    assert ">Otieno</text>" in page()


def test_payments_are_listed_in_the_time_of_their_texts(page, answer):
    answer.payer_history[0].is_pending, answer.payer_history[0].balance_after_minor = True, 1_234_500
    html = page()
    newest, *others = re.findall(r"<tr>\s*<td.*?</tr>", html, re.DOTALL)
    assert len(others) == 2
    assert text_of(newest) == "1970-01-01 03:00:03 <x> -0.03 On hold 12,345.00"
    assert "Highest balance: 12,345.00" in html


def test_shillings_without_cents_are_not_divided(page, answer):
    """And a remittance's payee has another currency than the payment."""
    answer.payment.currency, answer.payment.amount_minor, answer.payment.fee_minor = "UGX", 5_000, 1_200
    answer.payment.payer.available_minor = 90_000
    answer.payment.payee.MergeFrom(review_pb2.Party(currency="KES", available_minor=90_000))
    answer.payer_history[0].balance_after_minor = 1_234_500
    answer.links[0].amount_minor, answer.links[0].currency = 7_000, "RWF"
    html = page()
    for said in (
        "<h1>UGX 5,000 <", ">UGX 1,200<", "Available UGX 90,000.", "Available KES 900.00.",
        "Highest balance: 1,234,500<", "RWF 7,000 (1)", "UGX 3 (1)",
    ):  # fmt: skip
        assert said in html, said
    assert ">UGX 5,000</a>" in page("/")


def test_each_account_has_the_time_of_its_own_country(page, answer):
    payment, midnight_in_lagos_ns = answer.payment, 23 * 3_600 * 10**9
    payment.currency, payment.payee.currency = "NGN", "KES"
    payment.held_time_ns = answer.payer_history[0].timestamp_ns = midnight_in_lagos_ns - 1
    payment.expire_time_ns = payment.payee.create_time_ns = midnight_in_lagos_ns
    said = text_of(page())
    assert "Time 1970-01-01 23:59:59 Expires 1970-01-02 00:00:00" in said
    assert "Opened 1970-01-02 02:00:00" in said
    assert "1970-01-01 23:59:59 <x>" in said
