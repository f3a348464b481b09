"""What an SMS says, by kind of payment and how it ended, in the grammar that bookkeeping apps of the field can read.
Pure: an event comes in, texts go out. English here, other languages through Sentences."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2

from ussd_edge.menu.abroad import language_of, national
from ussd_edge.menu.journeys import RETURN_A_PAYMENT
from ussd_edge.menu.texts import N_, Sentences
from ussd_edge.septets import shortened
from ussd_edge.sms.limits import NAME_SEPTETS_MAX, TEXT_SEPTETS_MAX
from ussd_edge.sms.notices import changed, requested
from ussd_edge.sms.seam import Sms
from ussd_edge.sms.writing import Style, dial, moment, money

_RECEIVED = N_("{receipt} Confirmed. You have received {amount} from {name} {number} on {date} at {time}.")
_SENT = N_("{receipt} Confirmed. {amount} sent to {name} {number} on {date} at {time}.")
_SENT_ABROAD = N_("{receipt} Confirmed. {amount} sent to {name} {number}, who gets {gets}, on {date} at {time}.")
_PAID = N_("{receipt} Confirmed. {amount} paid to {name}. on {date} at {time}.")
_BILL = N_("{receipt} Confirmed. {amount} sent to {name} for account {reference} on {date} at {time}.")
_BILL_RECEIVED = N_("{receipt} Confirmed. {amount} received from {name} {number} for {reference} on {date} at {time}.")
_AIRTIME = N_("{receipt} Confirmed. You bought {amount} of airtime on {date} at {time}.")
_AIRTIME_FOR = N_("{receipt} Confirmed. You bought {amount} of airtime for {number} on {date} at {time}.")
_WITHDRAWN = N_("{receipt} Confirmed. on {date} at {time} Withdraw {amount} from {number} - {name}.")
_DEPOSITED = N_("{receipt} Confirmed. on {date} at {time} Give {amount} cash to {name}.")
_AGENT_PAYS = N_("{receipt} Confirmed. on {date} at {time} Pay out {amount} to {name} {number}.")
_AGENT_TAKES = N_("{receipt} Confirmed. on {date} at {time} Take {amount} from {name} {number}.")
_VOUCHER_PAID = N_("{receipt} Confirmed. on {date} at {time} Pay out {amount} in cash for the voucher.")
_FLOAT = N_("{receipt} Confirmed. Float of {amount} sent to {number} - {name} on {date} at {time}.")
_RETURNED = N_("{receipt} Confirmed. {amount} was returned to {name} {number} on {date} at {time}.")
_GOT_BACK = N_("{receipt} Confirmed. {amount} was returned to you by {name} {number} on {date} at {time}.")
_HELD = N_("{receipt} Your payment of {amount} to {name} is being checked; the money is reserved. We will tell you.")
_UNDER_WAY = N_("{receipt} Your payment of {amount} to {name} is under way; the money is reserved. We will tell you.")
_VOUCHER = N_(
    "{receipt} Confirmed. {amount} waits for {number}, who has no account. It comes back if it is not collected."
)
_VOUCHER_FOR_YOU = N_(
    "{receipt} {name} {number} sent you {amount}. Show this code to an agent, with the secret from the sender."
)
_COLLECTED = N_("{receipt} Confirmed. {amount} sent to {number} was collected on {date} at {time}.")
_WANTED_BACK = N_(
    "{receipt} {name} {number} asks {amount} back, sent to you by mistake. It is reserved. We will tell you."
)
_SOON_BACK = N_("{receipt} {amount} that you sent to {name} is reserved while we ask. We will tell you.")
_FREED = N_("{receipt} Your payment of {amount} to {name} was not made. The money is yours again.")
_CHALLENGE = N_(
    "Your payment of {amount} to {name} waits for your answer on the phone. Without it, it is not made and no money is "
    "taken. Never pay because a stranger tells you to."
)
_STOPPED = N_("{receipt} You stopped your payment of {amount} to {name}. The money is yours again.")
_FAILED = N_("Your payment of {amount} to {name} was not made. No money was taken.")
_OVER_DAY = N_(
    "Your payment of {amount} to {name} was not made: it is over your limit of a day. Today you can pay {left}."
)
_OVER_WEEK = N_(
    "Your payment of {amount} to {name} was not made: it is over your limit of a week. Today you can pay {left}."
)
_OVER_MONTH = N_(
    "Your payment of {amount} to {name} was not made: it is over your limit of a month. Today you can pay {left}."
)
_OVER_BALANCE = N_("Your payment of {amount} to {name} was not made: the receiver's account cannot hold so much.")
_LOW_FLOAT = N_("Your float is too small for another deposit like this one.")
_TO_GIVE_BACK = N_("To give it back, dial {code}.")
_BALANCE = N_("New {brand} balance is {balance}.")
_COST, _COMMISSION = N_("Transaction cost, {fee}."), N_("Your commission, {commission}.")

_BULK_KIND = 16
# By the number of kibubu.payments.v1.PaymentKind: what the payer reads and what the payee reads; "" = nothing.
SENTENCES: Mapping[int, tuple[str, str]] = {
    1: (_SENT, _RECEIVED),  # send money
    2: (_PAID, _RECEIVED),  # till
    3: (_BILL, _BILL_RECEIVED),
    4: (_AIRTIME_FOR, ""),
    6: (_COLLECTED, ""),  # a voucher, once it was collected
    7: (_AGENT_TAKES, _DEPOSITED),  # cash in: the agent pays in e-money what it takes in cash
    8: (_WITHDRAWN, _AGENT_PAYS),  # cash out
    9: (_FLOAT, _RECEIVED),
    10: (_SENT, _RECEIVED),  # a merchant pays out
    11: ("", _RECEIVED),  # a voucher is redeemed
    12: (_RETURNED, _GOT_BACK),  # reversal
    13: (_RETURNED, _GOT_BACK),  # refund
    14: (_SENT_ABROAD, _RECEIVED),
    15: (_PAID, _RECEIVED),  # a request to pay, approved
    _BULK_KIND: ("", _RECEIVED),  # thousands at once: what became of them is told by the batch
}
_OTHERWISE = (_SENT, _RECEIVED)
# The same while the money is reserved; all other kinds wait for a check or for a provider.
_WHILE_RESERVED: Mapping[int, tuple[str, str]] = {
    6: (_VOUCHER, _VOUCHER_FOR_YOU),
    12: (_WANTED_BACK, _SOON_BACK),
}
_VOUCHER_KIND = 6
_AIRTIME_KIND, _ABROAD_KIND, _REDEEMED_KIND = 4, 14, 11
_AGENT_IS_PAYER, _AGENT_IS_PAYEE = (7,), (8, _REDEEMED_KIND)
# Refusals that a person should hear of even when the screen was gone; a wrong PIN or number is told by the screen.
_NOTIFIED_REFUSALS = {
    "insufficient_funds": _FAILED,
    "refused_by_fraud_check": _FAILED,
    "refused_by_ledger": _FAILED,
    "operator_has_not_the_money": _FAILED,
    "day_limit_exceeded": _OVER_DAY,
    "week_limit_exceeded": _OVER_WEEK,
    "month_limit_exceeded": _OVER_MONTH,
    "payee_balance_limit_exceeded": _OVER_BALANCE,
}
_DONE, _RELEASED = feed_pb2.PAYMENT_STATE_DONE, feed_pb2.PAYMENT_STATE_RELEASED


@dataclass(frozen=True, slots=True)
class _Side:
    name: str
    msisdn: str
    language: str
    sentence: str
    available_minor: int | None  # None = the text tells no balance
    fee_minor: int = 0
    commission_minor: int = 0


def position_of(sms: Sms) -> int:
    """In the log, of what the text is about."""
    return int(sms.id.partition(".")[0])


def texts_of(event: feed_pb2.Event, words_of: Mapping[str, Sentences], style: Style) -> list[Sms]:
    """The texts to the parties of one payment, the payer's first; those without a phone get none."""
    if event.HasField("pay_request"):
        return [requested(event, words_of, style)]
    if event.HasField("account"):
        return [changed(event, words_of, style)] if event.account.msisdn else []
    if not event.HasField("payment") or event.payment.outcome.duplicate:
        return []
    found = []
    for side in _sides(event.payment):
        if side.sentence and side.msisdn:
            language = _language(event.payment, side, words_of, style)
            text = _text(event, side, words_of[language], language, style)
            found.append(Sms(f"{event.position}.{event.offset}.{side.name}", side.msisdn, text, event.timestamp_ns))
    return found


def _language(details: feed_pb2.PaymentEvent, side: _Side, words_of: Mapping[str, Sentences], style: Style) -> str:
    """As the customer has chosen; a receiver abroad who has not is written to as that country is."""
    if side.language in words_of:
        return side.language
    abroad = language_of(side.msisdn) if details.payment.kind == _ABROAD_KIND and side.name == "payee" else ""
    return abroad if abroad in words_of else style.default_language


def _sides(details: feed_pb2.PaymentEvent) -> Iterator[_Side]:
    outcome, payment = details.outcome, details.payment
    payers, payees = SENTENCES.get(payment.kind, _OTHERWISE)
    if payment.kind == _AIRTIME_KIND and payment.payee == payment.payer_msisdn:
        payers = _AIRTIME
    if payment.kind == _REDEEMED_KIND and payment.payee:  # at an agent; else the number has an account by now
        payees = _VOUCHER_PAID
    if details.state in (_DONE, _RELEASED):
        yield _Side(
            "payer", payment.payer_msisdn, details.payer_language, payers, details.payer_available_minor,
            outcome.fee_minor, outcome.commission_minor if payment.kind in _AGENT_IS_PAYER else 0,
        )  # fmt: skip
        yield _Side(
            "payee", details.payee_msisdn, details.payee_language, payees, details.payee_available_minor,
            outcome.payee_fee_minor, outcome.commission_minor if payment.kind in _AGENT_IS_PAYEE else 0,
        )  # fmt: skip
        return
    payers, payees, balance = _of_another_end(details)
    yield _Side("payer", payment.payer_msisdn, details.payer_language, payers, balance)
    number = payment.payee if payment.kind == _VOUCHER_KIND else details.payee_msisdn
    yield _Side("payee", number, details.payee_language, payees, None)


def _of_another_end(details: feed_pb2.PaymentEvent) -> tuple[str, str, int | None]:
    may_be_stopped = details.outcome.stop_until_ns > 0
    if details.state == feed_pb2.PAYMENT_STATE_HELD and may_be_stopped:
        return "", "", None  # the screen says it, and an SMS follows within seconds
    if details.state == feed_pb2.PAYMENT_STATE_HELD:
        by_us = details.outcome.status_name == "held_for_review"
        payers, payees = _WHILE_RESERVED.get(details.payment.kind, (_UNDER_WAY, ""))
        return (_HELD, "", details.payer_available_minor) if by_us else (payers, payees, details.payer_available_minor)
    if details.state == feed_pb2.PAYMENT_STATE_CHALLENGED:
        return _CHALLENGE, "", None
    if details.state == feed_pb2.PAYMENT_STATE_CANCELLED:
        return _STOPPED if may_be_stopped else _FREED, "", details.payer_available_minor
    if details.state == feed_pb2.PAYMENT_STATE_EXPIRED:
        return _FREED, "", None
    if details.state == feed_pb2.PAYMENT_STATE_DECIDED:
        return "", "", None
    if details.payment.kind == _BULK_KIND:
        return "", "", None
    return _NOTIFIED_REFUSALS.get(details.outcome.status_name, ""), "", None


def _text(event: feed_pb2.Event, side: _Side, words: Sentences, language: str, style: Style) -> str:
    details, payment, outcome = event.payment, event.payment.payment, event.payment.outcome
    to_payer = side.name == "payer"
    amount_minor, currency = outcome.amount_minor or payment.amount_minor, payment.currency
    if not to_payer and payment.kind == _ABROAD_KIND:  # at home it is the same, whatever fee or commission comes on top
        amount_minor, currency = details.payee_amount_minor, details.payee_currency
    name = outcome.payee_name if to_payer else details.payer_name
    number = _payee_number(details) if to_payer else payment.payer_msisdn
    fields = {
        "receipt": outcome.receipt,
        "amount": money(amount_minor, currency),
        "name": shortened(name or national(number), NAME_SEPTETS_MAX),
        "number": national(number) if name else "",
        "reference": payment.reference,
        "left": money(details.payer_left_today_minor, payment.currency),
        **moment(event.timestamp_ns, language, style),
    }
    if to_payer and payment.kind in (_AIRTIME_KIND, _VOUCHER_KIND):
        fields["number"] = national(payment.payee)
    if payment.kind == _ABROAD_KIND:
        fields["number"] = f"+{number}"
        fields["gets"] = money(details.payee_amount_minor, details.payee_currency)
    parts = [words(side.sentence).format(**fields)]
    if side.sentence == _WANTED_BACK:
        parts.append(dial(_TO_GIVE_BACK, RETURN_A_PAYMENT, details.return_number, words, style))
    if side.available_minor is not None:
        balance = money(side.available_minor, currency)
        parts.append(words(_BALANCE).format(brand=style.brand, balance=balance))
    if (to_payer and details.state in (_DONE, _RELEASED)) or side.fee_minor:
        parts.append(words(_COST).format(fee=money(side.fee_minor, currency)))
    if side.commission_minor:
        parts.append(words(_COMMISSION).format(commission=money(side.commission_minor, currency)))
    if to_payer and payment.kind in _AGENT_IS_PAYER and details.payer_available_minor < amount_minor:
        parts.append(words(_LOW_FLOAT))
    return shortened(" ".join(" ".join(parts).split()), TEXT_SEPTETS_MAX)


def _payee_number(details: feed_pb2.PaymentEvent) -> str:
    kind = details.payment.kind
    by_handle = kind in (payments_pb2.PAYMENT_KIND_PAY_TILL, payments_pb2.PAYMENT_KIND_PAY_BILL) or kind in (8, 9)
    return details.payment.payee if by_handle or not details.payee_msisdn else details.payee_msisdn
