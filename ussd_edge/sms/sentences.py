"""This module holds the English sentences of payment and savings SMS, and chooses the sentence for each party.

A payment's kind and state decide the sentence. Interest causes no SMS. The other languages are in
locale/*/LC_MESSAGES/sms.po.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.savings.v1 import savings_pb2 as pb
from msgspec import Struct

from kibubu_client.taxes import Taxes, taxes_of
from ussd_edge.menu.orders import OF_SAVINGS
from ussd_edge.menu.texts import N_
from ussd_edge.sms.formatting import SmsFormatter

COPY = N_("Copy:")
RECEIVED = N_("{receipt} Confirmed. You have received {amount} from {name} {number} on {date} at {time}.")
SENT = N_("{receipt} Confirmed. {amount} sent to {name} {number} on {date} at {time}.")
SENT_ABROAD = N_("{receipt} Confirmed. {amount} sent to {name} {number}, who gets {gets}, on {date} at {time}.")
PAID = N_("{receipt} Confirmed. {amount} paid to {name}. on {date} at {time}.")
BILL = N_("{receipt} Confirmed. {amount} sent to {name} for account {reference} on {date} at {time}.")
BILL_RECEIVED = N_("{receipt} Confirmed. {amount} received from {name} {number} for {reference} on {date} at {time}.")
AIRTIME = N_("{receipt} Confirmed. You bought {amount} of airtime on {date} at {time}.")
AIRTIME_FOR = N_("{receipt} Confirmed. You bought {amount} of airtime for {number} on {date} at {time}.")
WITHDRAWN = N_("{receipt} Confirmed. on {date} at {time} Withdraw {amount} from {number} - {name}.")
DEPOSITED = N_("{receipt} Confirmed. on {date} at {time} Give {amount} cash to {name}.")
AGENT_PAYS = N_("{receipt} Confirmed. on {date} at {time} Pay out {amount} to {name} {number}.")
AGENT_TAKES = N_("{receipt} Confirmed. on {date} at {time} Take {amount} from {name} {number}.")
VOUCHER_PAID = N_("{receipt} Confirmed. on {date} at {time} Pay out {amount} in cash for the voucher.")
VOUCHER_CREDITED = N_("{receipt} Confirmed. You have received {amount} from a voucher on {date} at {time}.")
FLOAT = N_("{receipt} Confirmed. Float of {amount} sent to {number} - {name} on {date} at {time}.")
RETURNED = N_("{receipt} Confirmed. {amount} was returned to {name} {number} on {date} at {time}.")
GOT_BACK = N_("{receipt} Confirmed. {amount} was returned to you by {name} {number} on {date} at {time}.")
DEBITED = N_("{receipt} {brand} staff took {amount} from your account on {date} at {time}.")
TAKEN_BACK = N_("A payment to you was reversed. {amount} left your account on {date} at {time}.")
CREDITED = N_("{receipt} {brand} staff paid {amount} into your account on {date} at {time}.")
HELD = N_("{receipt} Your payment of {amount} to {name} is being checked. The money is on hold. We will SMS you.")
UNDER_WAY = N_("{receipt} Your payment of {amount} to {name} is in progress. The money is on hold. We will SMS you.")
WAITING = N_("{receipt} For your safety, {amount} to {name} waits until {until}.")
THEY_MUST_WAIT = N_("{receipt} For your safety, {name} cannot use this {amount} before {until}. Deceived? {help}")
YOU_MUST_WAIT = N_("{receipt} For safety, you can use the {amount} from {name} only after {until}.")
VOUCHER = N_("{receipt} Confirmed. Voucher of {amount} sent to {number}. Refunded if not collected.")
VOUCHER_FOR_YOU = N_(
    "{receipt} {name} {number} sent you {amount}. To collect it, show this SMS to an agent with the sender's "
    "withdrawal code."
)
COLLECTED = N_("{receipt} Confirmed. {amount} sent to {number} was collected on {date} at {time}.")
REVERSAL_ASKED_OF_YOU = N_("{receipt} {name} says {amount} was sent by mistake. It is on hold.")
REVERSAL_REQUESTED = N_("{receipt} Reversal request received. {amount} sent to {name} is on hold.")
YOU_DISPUTE = N_("{receipt} You disputed the reversal of {amount} from {name}. It stays on hold.")
DISPUTED = N_("{receipt} {name} disputes the reversal of {amount}. It stays on hold.")
REVERSAL_ENDED = N_("{receipt} You keep {amount} from {name}. It is no longer on hold.")
NOT_RETURNED = N_("{receipt} {amount} that you sent to {name} was not reversed. {help}")
NOT_COMPLETED = N_("{receipt} Your payment of {amount} to {name} was not completed. The money is back in your account.")
REVERSED = N_("{receipt} Your payment of {amount} to {name} was reversed. The money is back in your account.")
CHALLENGE = N_(
    "{amount} to {name} is not paid yet. To continue, dial {menu} and answer. If a stranger told you to pay, do not."
)
REPORTED = N_("{amount} to {name} is not paid yet. Warning: this recipient was reported for fraud.")
SHOW_ID = N_("{amount} was not withdrawn. Show your ID to the agent, then withdraw again. Not you? {help}")
CHECK_ID = N_("Do NOT pay out {amount} to {name} yet. First check the ID.")
STOPPED = N_("{receipt} You stopped your payment of {amount} to {name}. The money is back in your account.")
FAILED = N_("Your payment of {amount} to {name} failed. No money was taken.")
INSUFFICIENT = N_("Failed: insufficient balance to pay {amount} to {name}. No money was taken.")
OVER_DAY = N_("Your payment of {amount} to {name} failed: it exceeds your daily limit. Today you can still pay {left}.")
OVER_WEEK = N_(
    "Your payment of {amount} to {name} failed: it exceeds your weekly limit. Today you can still pay {left}."
)
OVER_MONTH = N_(
    "Your payment of {amount} to {name} failed: it exceeds your monthly limit. Today you can still pay {left}."
)
OVER_BALANCE = N_("Your payment of {amount} to {name} failed: it would exceed the recipient's balance limit.")

# Sentences that may follow one of the above.
FROM_SAVINGS = N_("{amount} came from savings.")
TO_CANCEL = N_("To cancel, dial {code}.")
TO_CHECK_ID = N_("Dial {code}.")
TO_ANSWER = N_("To accept or dispute, dial {code}.")
TO_SEE_THE_SECRET = N_("For the withdrawal code, dial {code}.")
DECIDED_BY, SMS_WILL_FOLLOW = N_("We will decide by {day}."), N_("You will get an SMS.")


class Ending(NamedTuple):
    balance: str
    cost: str
    commission: str
    low_float: str


FULL_ENDING = Ending(
    N_("New {brand} balance is {balance}."),
    N_("Transaction cost, {fee}."),
    N_("Your commission, {commission}."),
    N_("Your float is too low for another deposit of this size."),
)
SHORT_ENDING = Ending(N_("Balance {balance}."), N_("Fee {fee}."), N_("Earned {commission}."), N_("Float is low."))


SAVED = N_("{receipt} Confirmed. {amount} moved to savings. Saved: {saved}.")
SAVINGS_WITHDRAWN = N_("{receipt} Confirmed. {amount} moved from savings. Saved: {saved}.")
SAVINGS_LOCKED = N_("{receipt} Confirmed. {amount} locked. Locked in all: {saved}.")
_SAVINGS_NOTICES = {
    pb.SAVINGS_ACTION_OPEN: N_("Your {brand} savings account is open."),
    pb.SAVINGS_ACTION_DECLINE_INTEREST: N_("Your savings no longer earn interest. Not you? {help}"),
    pb.SAVINGS_ACTION_ACCEPT_INTEREST: N_("Your savings earn interest from today."),
    pb.SAVINGS_ACTION_START_LOCK: N_("Your savings lock has a target of {amount} and ends on {date}."),
    pb.SAVINGS_ACTION_UNLOCK_EARLY: N_("Your locked savings will be released early, on {date}. Not you? {help}"),
    pb.SAVINGS_ACTION_RELEASE: N_("Your lock has ended. {amount} is now in your savings account."),
}


def savings_notice(event: pb.SavingsEvent, writer: SmsFormatter) -> str:
    """Return the SMS about an event. It is empty for an action that only a newer node knows."""
    if event.action not in _SAVINGS_NOTICES:
        return ""
    amount, when = writer.money(event.amount_minor), writer.moment(event.release_time_ns)
    return writer.say(_SAVINGS_NOTICES[event.action], amount=amount, help=writer.where_to_get_help, **when)


_BULK_KIND, INCOMING_KIND, _REPAYMENT_KIND = 16, 21, 26
# The payer's and the payee's sentence, by kibubu.payments.v1.PaymentKind number. "" means no SMS.
SENTENCES: Mapping[int, tuple[str, str]] = {
    1: (SENT, RECEIVED),  # send money
    2: (PAID, RECEIVED),  # till
    3: (BILL, BILL_RECEIVED),
    4: (AIRTIME_FOR, ""),
    6: (COLLECTED, ""),  # a voucher, once it was collected
    7: (AGENT_TAKES, DEPOSITED),  # cash in: the agent pays e-money for the cash
    8: (WITHDRAWN, AGENT_PAYS),  # cash out
    9: (FLOAT, RECEIVED),
    10: (SENT, RECEIVED),  # a merchant pays out
    11: ("", VOUCHER_CREDITED),  # a voucher is redeemed
    12: (RETURNED, GOT_BACK),  # reversal
    13: (RETURNED, GOT_BACK),  # refund
    14: (SENT_ABROAD, RECEIVED),
    15: (PAID, RECEIVED),  # an approved payment request
    _BULK_KIND: ("", RECEIVED),  # the payer sees the results in the batch, not in thousands of messages
    17: (BILL, ""),  # a utility
    18: (SENT, ""),  # to another provider
    19: (BILL, ""),  # to a bank
    20: (BILL, ""),  # a settlement
    22: (SAVED, ""),
    23: (SAVINGS_WITHDRAWN, ""),
    24: (SAVINGS_LOCKED, ""),
    INCOMING_KIND: ("", RECEIVED),
    _REPAYMENT_KIND: ("", ""),  # notices.py writes the receipt, which says what is still owed
}
_OTHERWISE = (SENT, RECEIVED)
_NO_SMS_IF_REFUSED = (_BULK_KIND, INCOMING_KIND, _REPAYMENT_KIND)
_VOUCHER_KIND, _REQUEST_KIND = 6, 15
_AIRTIME_KIND, _REDEEMED_KIND, _REVERSAL_KIND = 4, 11, 12
AGENT_IS_PAYER, AGENT_IS_PAYEE = (7,), (8, _REDEEMED_KIND)
# These refusals are sent by SMS, in case the screen was lost. A wrong PIN or number appears only on the screen.
NOTIFIED_REFUSALS = {
    "insufficient_funds": INSUFFICIENT,
    "refused_by_fraud_check": FAILED,
    "cooling_off_limit_exceeded": FAILED,
    "own_limit_exceeded": FAILED,
    "provider_refused": FAILED,
    "refused_by_ledger": FAILED,
    "operator_has_not_the_money": FAILED,
    "day_limit_exceeded": OVER_DAY,
    "week_limit_exceeded": OVER_WEEK,
    "month_limit_exceeded": OVER_MONTH,
    "payee_balance_limit_exceeded": OVER_BALANCE,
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
    yield Party("payer", details.payment.payer_msisdn, details.payer_language, YOU_DISPUTE, None)
    yield Party("payee", details.payee_msisdn, details.payee_language, DISPUTED, None)


def when_done(kind: int, payee: str, payer_msisdn: str) -> tuple[str, str]:
    """Return the payer's and the payee's sentence for a completed payment."""
    payers, payees = SENTENCES.get(kind, _OTHERWISE)
    if kind == _AIRTIME_KIND and payee == payer_msisdn:
        payers = AIRTIME
    if kind == _REDEEMED_KIND and payee:  # paid out by an agent, not into the recipient's account
        payees = VOUCHER_PAID
    return payers, payees


def parties_of(details: feed_pb2.PaymentEvent) -> Iterator[Party]:
    outcome, payment = details.outcome, details.payment
    payers, payees = when_done(payment.kind, payment.payee, payment.payer_msisdn)
    if payment.kind == _REQUEST_KIND and payment.reference:
        payers, payees = BILL, BILL_RECEIVED
    if payers == SENT and outcome.payee_currency not in ("", payment.currency):
        payers = SENT_ABROAD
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
    payers, payees, balance = _unless_done(details)
    yield Party("payer", payment.payer_msisdn, details.payer_language, payers, balance)
    number = payment.payee if payment.kind == _VOUCHER_KIND else details.payee_msisdn
    yield Party("payee", number, details.payee_language, payees, None)


def _unless_done(details: feed_pb2.PaymentEvent) -> tuple[str, str, int | None]:
    may_be_stopped = details.outcome.stop_until_ns > 0
    if details.state == feed_pb2.PAYMENT_STATE_HELD and may_be_stopped:
        return "", "", None  # the screen shows this, and an SMS follows within seconds
    if details.state == feed_pb2.PAYMENT_STATE_HELD:
        return _while_reserved(details)
    if details.state == feed_pb2.PAYMENT_STATE_CHALLENGED:
        is_reported = details.outcome.warning == payments_pb2.FRAUD_WARNING_REPORTED
        return REPORTED if is_reported else CHALLENGE, "", None
    if details.outcome.status_name == "id_check_needed":
        return SHOW_ID, CHECK_ID, None
    if details.state in (feed_pb2.PAYMENT_STATE_CANCELLED, feed_pb2.PAYMENT_STATE_EXPIRED):
        return _when_cancelled(details)
    if details.state == feed_pb2.PAYMENT_STATE_DECIDED:
        return "", "", None
    return of_refusal(details.payment.kind, details.outcome.status_name), "", None


def of_refusal(kind: int, status_name: str) -> str:
    """Return the sentence that tells the payer of a refused payment, or "" if no SMS is sent."""
    if kind in OF_SAVINGS and status_name != "refused_by_fraud_check":
        return ""  # the money stays with the customer either way
    return "" if kind in _NO_SMS_IF_REFUSED else NOTIFIED_REFUSALS.get(status_name, "")


def _while_reserved(details: feed_pb2.PaymentEvent) -> tuple[str, str, int | None]:
    if details.outcome.status_name == "held_for_review":
        return HELD, "", details.payer_available_minor
    if details.payment.kind == _REVERSAL_KIND:  # the deadline and the dial code leave no room for a balance
        return REVERSAL_ASKED_OF_YOU, REVERSAL_REQUESTED, None
    if details.payment.kind == _VOUCHER_KIND:
        return VOUCHER, VOUCHER_FOR_YOU, details.payer_available_minor
    if details.outcome.wait_until_ns:
        return WAITING, "", None
    return UNDER_WAY, "", details.payer_available_minor


def _when_cancelled(details: feed_pb2.PaymentEvent) -> tuple[str, str, int | None]:
    is_cancelled = details.state == feed_pb2.PAYMENT_STATE_CANCELLED
    available_minor = details.payer_available_minor if is_cancelled else None  # an expiry event has no balance
    if details.payment.kind == _REVERSAL_KIND:
        return REVERSAL_ENDED, NOT_RETURNED, available_minor
    if details.is_reversed:
        return REVERSED, "", available_minor
    return STOPPED if is_cancelled and details.outcome.stop_until_ns else NOT_COMPLETED, "", available_minor
