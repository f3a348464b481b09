"""Events as the feed has them, and their texts."""

from __future__ import annotations

from kibubu.feed.v1 import feed_pb2

from ussd_edge.catalogues import load_sentences
from ussd_edge.sms.formatting import SmsFormatters, Style
from ussd_edge.sms.messages import messages_of

WORDS_OF = load_sentences()
STYLE = Style()
WITH_NUMBERS = Style(service_code="*384*100#", customer_care="234")
MADE_NS = 1_720_274_580 * 10**9  # 2024-07-06 14:03 UTC
STATE = feed_pb2.PaymentState
DAY_NS = 86_400 * 10**9


def event(
    kind: int = 1, *, state: str = "DONE", status: str = "ok", payee: str = "", **changes: object
) -> feed_pb2.Event:
    made = feed_pb2.Event(position=7, offset=2, timestamp_ns=MADE_NS)
    told = made.payment
    told.state = STATE.Value(f"PAYMENT_STATE_{state}")
    told.payer_name, told.payee_msisdn = "WANJIKU", "254712345678"
    told.payer_available_minor, told.payee_available_minor = 120_000, 40_000
    told.payment.kind, told.payment.currency = kind, "KES"  # type: ignore[assignment]
    told.payment.payer_msisdn, told.payment.payee = "254712000001", payee
    told.outcome.receipt, told.outcome.amount_minor, told.outcome.fee_minor = "SG632NMUAB", 50_000, 700
    told.outcome.status_name, told.outcome.payee_name = status, "JOHN DOE"
    for name, value in changes.items():
        setattr(told, name, value)
    return made


def both(made: feed_pb2.Event, style: Style = STYLE) -> list[str]:
    return [sms.text for sms in messages_of(made, SmsFormatters(WORDS_OF, style))]


def disputed(made: feed_pb2.Event) -> feed_pb2.Event:
    return feed_pb2.Event(position=9, timestamp_ns=made.timestamp_ns, dispute=made.payment)


def change(name: str, *, language: str = "", due_time_ns: int = 0, currency: str = "KES") -> feed_pb2.Event:
    made, number = feed_pb2.Event(position=7, timestamp_ns=MADE_NS), feed_pb2.AccountChange.Value(name)
    account = made.account if number < feed_pb2.ACCOUNT_CHANGE_REGISTERED else made.customer
    account.change, account.msisdn, account.language = number, "254712000001", language
    account.due_time_ns, account.currency = due_time_ns, currency
    return made
