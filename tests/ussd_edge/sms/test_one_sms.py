"""Every text of every language is one SMS with ordinary names and sums. The exception is M-PESA's grammar."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from dataclasses import replace

import pytest
from kibubu.consents.v1 import consents_pb2
from kibubu.feed.v1 import feed_pb2
from kibubu.fraud_reports.v1 import fraud_reports_pb2
from kibubu.overdraft.v1 import overdraft_pb2
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_CASH_OUT, PAYMENT_KIND_SEND_MONEY
from kibubu.savings.v1 import savings_pb2
from kibubu.standing_orders.v1 import standing_orders_pb2

from tests.ussd_edge.catalogue_sources import stored
from tests.ussd_edge.sms.events import WITH_NUMBERS, WORDS_OF, both, change, disputed, event
from ussd_edge.catalogues import SMS_DOMAIN
from ussd_edge.menu.texts import Sentences
from ussd_edge.septets import length
from ussd_edge.sms.formatting import MPESA, SmsFormatters, Style
from ussd_edge.sms.limits import ONE_SMS_SEPTETS_MAX
from ussd_edge.sms.messages import messages_of
from ussd_edge.sms.sentences import COPY, SENTENCES

NAME = "Peter Otieno Ouma"  # 17 letters
WIDEST_NS = 1_795_550_580 * 10**9  # 24/11/26 at 11:03 PM
STYLES = [replace(WITH_NUMBERS, customer_care=number) for number in ("0800720234", "")]
ENDS = [
    *((state, "ok") for state in ("DONE", "HELD", "CHALLENGED", "CANCELLED", "EXPIRED")),
    ("HELD", "held_for_review"), ("CANCELLED", "may_still_be_stopped"), ("REFUSED", "insufficient_funds"),
    ("REFUSED", "provider_refused"),
    *(("REFUSED", f"{limit}_limit_exceeded") for limit in ("day", "week", "month", "payee_balance")),
]  # fmt: skip
PAYEES = {2: "1234567", 3: "888880", 8: "200001", 9: "200001", 11: "200001"}


def payment(kind: int, state: str = "DONE", status: str = "ok", **changes: object) -> feed_pb2.Event:
    """Of 2,500.00, with 12,500.00 left."""
    fields = {
        "payer_name": NAME, "payer_available_minor": 12_500_00, "payee_available_minor": 12_500_00,
        "payer_left_today_minor": 2_000_00, "return_number": 417, "decide_by_time_ns": WIDEST_NS,
    }  # fmt: skip
    if kind == 14:
        fields |= {"payee_currency": "UGX", "payee_amount_minor": 71_125, "payee_msisdn": "256772000001"}
    made = event(kind, state=state, status=status, payee=PAYEES.get(kind, "254712345678"), **(fields | changes))
    made.payment.payment.reference, outcome = "54401234567", made.payment.outcome
    outcome.payee_name, outcome.amount_minor, outcome.commission_minor = NAME, 2_500_00, 12_00
    outcome.fee_minor, outcome.payee_fee_minor = 0 if kind == 7 else 33_00, 12_50 if kind in (2, 3, 15) else 0
    outcome.stop_until_ns = WIDEST_NS if status == "may_still_be_stopped" else 0
    return made


def of_standing_orders() -> Iterator[feed_pb2.Event]:
    statuses = ("", "pin_not_set", "payee_not_found", "quote_has_expired", "request_expired", "payer_frozen")
    for state, status, payee in itertools.product(standing_orders_pb2.OrderState.values(), statuses, ("888880", "")):
        terms = {"payee": payee, "amount_minor": 2_500_00, "currency": "KES"}
        yield feed_pb2.Event(standing_order={
            "order": {"number": 417, "terms": terms, "state": state, "payee_name": NAME, "next_day": 21_180},
            "occasion": "OCCASION_NOT_PAID" if status else "OCCASION_DUE_TOMORROW", "status_name": status,
            "msisdn": "254712000001",
        })  # fmt: skip


def of_overdrafts() -> Iterator[feed_pb2.Event]:
    amounts = dict.fromkeys(("amount_minor", "fee_minor", "owed_minor", "wallet_available_minor"), 2_500_00)
    for one in overdraft_pb2.Change.values()[1:]:
        yield feed_pb2.Event(overdraft={
            "change": one, "msisdn": "254712000001", "currency": "KES", "lender_name": NAME, "receipt": "ABCDEFGHIJ",
            "due_time_ns": WIDEST_NS, "account_number": 5, **amounts,
        })  # fmt: skip


def every_event() -> Iterator[feed_pb2.Event]:
    for kind, end in itertools.product(SENTENCES, ENDS):
        yield payment(kind, *end)
    yield payment(7, payer_available_minor=2_000_00)  # the float runs out
    yield payment(12, "HELD", decide_by_time_ns=0)
    yield payment(19, "CANCELLED", is_reversed=True)
    yield disputed(payment(12, "HELD"))
    yield feed_pb2.Event(manual_debit=payment(0).payment)
    yield feed_pb2.Event(manual_debit=payment(0, is_reversed=True).payment)
    from_savings = payment(12, "RELEASED", from_savings_minor=2_500_00, payer_available_minor=0)
    from_savings.payment.outcome.fee_minor = 0  # A reversal is free, and empties the wallet before it takes savings.
    yield from_savings
    for waiting in payment(1), payment(6, "HELD"), payment(14), payment(19, "HELD"):
        waiting.payment.outcome.wait_until_ns = WIDEST_NS
        yield waiting
    yield payment(8, "REFUSED", "id_check_needed")
    warned = payment(1, "CHALLENGED")
    warned.payment.outcome.warning = "FRAUD_WARNING_REPORTED"
    yield warned
    taxed = payment(2)
    taxed.payment.outcome.taxes.add(name="VAT", amount_minor=5_03)
    taxed.payment.outcome.taxes.add(name="Transfer levy", amount_minor=25_00)
    yield taxed
    credited_voucher = payment(11)  # collected into the receiver's own account, not at an agent
    credited_voucher.payment.payment.payee = ""
    yield credited_voucher
    own_airtime = payment(4)
    own_airtime.payment.payment.payee = own_airtime.payment.payment.payer_msisdn
    yield own_airtime
    for count in (1, 3):
        tokens = ["1234 5678 9012 3456 7890"] * count
        yield feed_pb2.Event(token={
            "receipt": "UK55F7AQHX", "tokens": tokens, "units": "179.9 kWh", "institution_name": NAME,
            "account": "54401234567", "currency": "KES", "payer_msisdn": "254712000001",
        })  # fmt: skip
    yield from map(change, feed_pb2.AccountChange.keys())
    yield from of_standing_orders()
    yield from of_overdrafts()
    for occasion in fraud_reports_pb2.ReportOccasion.values():
        yield feed_pb2.Event(fraud_report={
            "occasion": occasion, "number": 123_456, "msisdn": "254712000001", "currency": "KES",
            "amount_minor": 250_000_00, "hold_end_ns": WIDEST_NS,
        })  # fmt: skip
    for action in savings_pb2.SavingsAction.values():
        yield feed_pb2.Event(savings={
            "action": action, "msisdn": "254712000001", "currency": "KES", "amount_minor": 250_000_00,
            "release_time_ns": WIDEST_NS,
        })  # fmt: skip
    asked = feed_pb2.Event()
    request = asked.pay_request.request
    request.merchant_name, request.payer_msisdn, request.currency = NAME, "254712000001", "KES"
    request.amount_minor, request.number = 2_500_00, 417
    yield asked
    for_account = feed_pb2.Event(pay_request=asked.pay_request)
    for_account.pay_request.request.reference = "54401234567"
    yield for_account
    for kind in (PAYMENT_KIND_CASH_OUT, PAYMENT_KIND_SEND_MONEY):
        by_key = feed_pb2.Event(pay_request=asked.pay_request)
        by_key.pay_request.request.kind = kind
        yield by_key
    for state in consents_pb2.ConsentState.values():
        consent = consents_pb2.PhoneConsent(number=417, state=state, currency="KES", business_name=NAME)
        yield feed_pb2.Event(consent=feed_pb2.ConsentEvent(consent=consent, msisdn="254712000001"))


@pytest.mark.parametrize("language", list(WORDS_OF))
def test_every_text_is_one_sms(language: str) -> None:
    used: set[str] = set()

    def translate(sentence: str) -> str:
        used.add(sentence)
        return WORDS_OF[language](sentence)

    words_of, texts = {language: Sentences(translate)}, set()
    for made, style in itertools.product(every_event(), STYLES):
        made.timestamp_ns = WIDEST_NS
        texts |= {
            sms.text for sms in messages_of(made, SmsFormatters(words_of, replace(style, default_language=language)))
        }
    assert {text: length(text) for text in texts if length(text) > ONE_SMS_SEPTETS_MAX} == {}
    # A copy is the whole text behind one more word, so it may have two parts.
    assert used | {COPY} == {message.id for message in stored("sw", SMS_DOMAIN) if message.id}


def test_a_payer_s_receipt_in_m_pesa_s_grammar_is_two() -> None:
    sent, received = both(payment(1, payer_can_send_today_minor=497_500_00), Style(grammar=MPESA))
    assert length(sent) > ONE_SMS_SEPTETS_MAX >= length(received)


def test_the_ending_is_shortened_only_where_the_full_one_needs_a_second_part() -> None:
    room = ONE_SMS_SEPTETS_MAX - length(both(event(), Style(brand="Z"))[0]) + 1
    full, short = (both(event(), Style(brand="Z" * letters))[0] for letters in (room, room + 1))
    assert length(full) == ONE_SMS_SEPTETS_MAX
    assert full.endswith("Z balance is Ksh1,200.00. Transaction cost, Ksh7.00.")
    assert short.endswith("5:03 PM. Balance Ksh1,200.00. Fee Ksh7.00.")


def test_no_cost_is_not_told() -> None:
    free = event()
    free.payment.outcome.fee_minor = 0
    assert both(free)[0].endswith("balance is Ksh1,200.00.")
