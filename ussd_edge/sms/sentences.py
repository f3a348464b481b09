"""This module holds the English sentences of payment SMS. The other languages are in locale/*/LC_MESSAGES/sms.po."""

from __future__ import annotations

from typing import NamedTuple

from ussd_edge.menu.texts import N_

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
