"""This module chooses the sentence for each party of a payment, by the payment's kind and state."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2
from msgspec import Struct

from kibubu_client.taxes import Taxes, taxes_of
from ussd_edge.menu.orders import OF_SAVINGS
from ussd_edge.sms import savings, sentences

_BULK_KIND, INCOMING_KIND, _REPAYMENT_KIND = 16, 21, 26
# The payer's and the payee's sentence, by kibubu.payments.v1.PaymentKind number. "" means no SMS.
SENTENCES: Mapping[int, tuple[str, str]] = {
    1: (sentences.SENT, sentences.RECEIVED),  # send money
    2: (sentences.PAID, sentences.RECEIVED),  # till
    3: (sentences.BILL, sentences.BILL_RECEIVED),
    4: (sentences.AIRTIME_FOR, ""),
    6: (sentences.COLLECTED, ""),  # a voucher, once it was collected
    7: (sentences.AGENT_TAKES, sentences.DEPOSITED),  # cash in: the agent pays e-money for the cash
    8: (sentences.WITHDRAWN, sentences.AGENT_PAYS),  # cash out
    9: (sentences.FLOAT, sentences.RECEIVED),
    10: (sentences.SENT, sentences.RECEIVED),  # a merchant pays out
    11: ("", sentences.VOUCHER_CREDITED),  # a voucher is redeemed
    12: (sentences.RETURNED, sentences.GOT_BACK),  # reversal
    13: (sentences.RETURNED, sentences.GOT_BACK),  # refund
    14: (sentences.SENT_ABROAD, sentences.RECEIVED),
    15: (sentences.PAID, sentences.RECEIVED),  # an approved payment request
    _BULK_KIND: ("", sentences.RECEIVED),  # the payer sees the results in the batch, not in thousands of messages
    17: (sentences.BILL, ""),  # a utility
    18: (sentences.SENT, ""),  # to another provider
    19: (sentences.BILL, ""),  # to a bank
    20: (sentences.BILL, ""),  # a settlement
    22: (savings.SAVED, ""),
    23: (savings.WITHDRAWN, ""),
    24: (savings.LOCKED, ""),
    INCOMING_KIND: ("", sentences.RECEIVED),
    _REPAYMENT_KIND: ("", ""),  # overdrafts.py writes the receipt, which says what is still owed
}
_OTHERWISE = (sentences.SENT, sentences.RECEIVED)
_VOUCHER_KIND, _REQUEST_KIND = 6, 15
_AIRTIME_KIND, _REDEEMED_KIND, _REVERSAL_KIND = 4, 11, 12
AGENT_IS_PAYER, AGENT_IS_PAYEE = (7,), (8, _REDEEMED_KIND)
# These refusals are sent by SMS, in case the screen was lost. A wrong PIN or number appears only on the screen.
NOTIFIED_REFUSALS = {
    "insufficient_funds": sentences.INSUFFICIENT,
    "refused_by_fraud_check": sentences.FAILED,
    "cooling_off_limit_exceeded": sentences.FAILED,
    "own_limit_exceeded": sentences.FAILED,
    "provider_refused": sentences.FAILED,
    "refused_by_ledger": sentences.FAILED,
    "operator_has_not_the_money": sentences.FAILED,
    "day_limit_exceeded": sentences.OVER_DAY,
    "week_limit_exceeded": sentences.OVER_WEEK,
    "month_limit_exceeded": sentences.OVER_MONTH,
    "payee_balance_limit_exceeded": sentences.OVER_BALANCE,
}
_DONE, _RELEASED = feed_pb2.PAYMENT_STATE_DONE, feed_pb2.PAYMENT_STATE_RELEASED


class Party(Struct, frozen=True, gc=False):
    name: str
    msisdn: str
    language: str
    sentence: str
    available_minor: int | None  # None if the message shows no balance
    fee_minor: int = 0
    commission_minor: int = 0
    taxes: Taxes = ()  # within the fee

    @property
    def is_payer(self) -> bool:
        return self.name == "payer"


def parties_of_dispute(details: feed_pb2.PaymentEvent) -> Iterator[Party]:
    """Yield the parties of a disputed reversal. Its payer is the original recipient, who disputes it."""
    yield Party("payer", details.payment.payer_msisdn, details.payer_language, sentences.YOU_DISPUTE, None)
    yield Party("payee", details.payee_msisdn, details.payee_language, sentences.DISPUTED, None)


def when_done(kind: int, payee: str, payer_msisdn: str) -> tuple[str, str]:
    """Return the payer's and the payee's sentence for a completed payment."""
    payers, payees = SENTENCES.get(kind, _OTHERWISE)
    if kind == _AIRTIME_KIND and payee == payer_msisdn:
        payers = sentences.AIRTIME
    if kind == _REDEEMED_KIND and payee:  # paid out by an agent, not into the recipient's account
        payees = sentences.VOUCHER_PAID
    return payers, payees


def parties_of(details: feed_pb2.PaymentEvent) -> Iterator[Party]:
    outcome, payment = details.outcome, details.payment
    payers, payees = when_done(payment.kind, payment.payee, payment.payer_msisdn)
    if payment.kind == _REQUEST_KIND and payment.reference:
        payers, payees = sentences.BILL, sentences.BILL_RECEIVED
    if payers == sentences.SENT and outcome.payee_currency not in ("", payment.currency):
        payers = sentences.SENT_ABROAD
    if details.state in (_DONE, _RELEASED):
        yield Party(
            "payer", payment.payer_msisdn, details.payer_language, payers, details.payer_available_minor,
            outcome.fee_minor, outcome.commission_minor if payment.kind in AGENT_IS_PAYER else 0,
            taxes_of(outcome.taxes),
        )  # fmt: skip
        yield Party(
            "payee", details.payee_msisdn, details.payee_language, payees, details.payee_available_minor,
            outcome.payee_fee_minor, outcome.commission_minor if payment.kind in AGENT_IS_PAYEE else 0,
            taxes_of(outcome.payee_taxes),
        )  # fmt: skip
        return
    payers, payees, balance = _of_another_end(details)
    yield Party("payer", payment.payer_msisdn, details.payer_language, payers, balance)
    number = payment.payee if payment.kind == _VOUCHER_KIND else details.payee_msisdn
    yield Party("payee", number, details.payee_language, payees, None)


def _of_another_end(details: feed_pb2.PaymentEvent) -> tuple[str, str, int | None]:
    may_be_stopped = details.outcome.stop_until_ns > 0
    if details.state == feed_pb2.PAYMENT_STATE_HELD and may_be_stopped:
        return "", "", None  # the screen shows this, and an SMS follows within seconds
    if details.state == feed_pb2.PAYMENT_STATE_HELD:
        return _while_reserved(details)
    if details.state == feed_pb2.PAYMENT_STATE_CHALLENGED:
        is_reported = details.outcome.warning == payments_pb2.FRAUD_WARNING_REPORTED
        return sentences.REPORTED if is_reported else sentences.CHALLENGE, "", None
    if details.outcome.status_name == "id_check_needed":
        return sentences.SHOW_ID, sentences.CHECK_ID, None
    if details.state in (feed_pb2.PAYMENT_STATE_CANCELLED, feed_pb2.PAYMENT_STATE_EXPIRED):
        return _when_freed(details)
    if details.state == feed_pb2.PAYMENT_STATE_DECIDED:
        return "", "", None
    if details.payment.kind in (_BULK_KIND, INCOMING_KIND, _REPAYMENT_KIND):
        return "", "", None
    if int(details.payment.kind) in OF_SAVINGS and details.outcome.status_name != "refused_by_fraud_check":
        return "", "", None  # the money stays with the customer either way
    return NOTIFIED_REFUSALS.get(details.outcome.status_name, ""), "", None


def _while_reserved(details: feed_pb2.PaymentEvent) -> tuple[str, str, int | None]:
    if details.outcome.status_name == "held_for_review":
        return sentences.HELD, "", details.payer_available_minor
    if details.payment.kind == _REVERSAL_KIND:  # the deadline and the dial code leave no room for a balance
        return sentences.REVERSAL_ASKED_OF_YOU, sentences.REVERSAL_REQUESTED, None
    if details.payment.kind == _VOUCHER_KIND:
        return sentences.VOUCHER, sentences.VOUCHER_FOR_YOU, details.payer_available_minor
    if details.outcome.wait_until_ns:
        return sentences.WAITING, "", None
    return sentences.UNDER_WAY, "", details.payer_available_minor


def _when_freed(details: feed_pb2.PaymentEvent) -> tuple[str, str, int | None]:
    is_cancelled = details.state == feed_pb2.PAYMENT_STATE_CANCELLED
    available_minor = details.payer_available_minor if is_cancelled else None  # an expiry event has no balance
    if details.payment.kind == _REVERSAL_KIND:
        return sentences.REVERSAL_ENDED, sentences.NOT_RETURNED, available_minor
    if details.is_reversed:
        return sentences.REVERSED, "", available_minor
    return (
        sentences.STOPPED if is_cancelled and details.outcome.stop_until_ns else sentences.NOT_COMPLETED,
        "",
        available_minor,
    )
