"""This module writes the SMS messages that are not receipts: requests, consents, tokens, and account changes."""

from __future__ import annotations

from kibubu.consents.v1 import consents_pb2
from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.rails.v1 import rails_pb2

from ussd_edge.menu.journeys import ALLOW_A_BUSINESS, END_A_CONSENT, PAY_A_REQUEST, PIN_FORGOTTEN
from ussd_edge.menu.texts import N_
from ussd_edge.references import shown_reference
from ussd_edge.sms.formatting import SmsFormatter, joined, readable

_ASKS = N_("{name} asks you to pay {amount}. Pay only what you have ordered.")
_ASKS_FOR = N_("{name} asks you to pay {amount} for {reference}. Not yours? Do not pay.")
_ASKS_WITHDRAWAL = N_("{name} asks you to withdraw {amount}. Agree only at the agent's counter.")
_ASKS_TRANSFER = N_("{name} asks you to send {amount} to someone else. Did not request this? Ignore it.")
_ASKS_OF_KIND = {
    payments_pb2.PAYMENT_KIND_CASH_OUT: _ASKS_WITHDRAWAL,
    payments_pb2.PAYMENT_KIND_SEND_MONEY: _ASKS_TRANSFER,
    payments_pb2.PAYMENT_KIND_REMITTANCE: _ASKS_TRANSFER,
}
_ASKS_CONSENT = N_("{name} asks to use your account. Allow it only if you requested this.")
_ALLOWED = N_("You allowed {name} to use your account (permission {number}).")
_TO_PAY, _TO_CANCEL = N_("To pay, dial {code}."), N_("To cancel, dial {code}.")
# The token comes first, so that shortening a long message cannot damage it.
_TOKEN = N_("Token: {token} for {name} {reference}.")
_ONE_OF_SEVERAL = N_("Token {index} of {count}: {token} for {name} {reference}. Enter them in order.")
_CHANGES = {
    feed_pb2.ACCOUNT_CHANGE_PIN_CHANGED: N_("Your {brand} PIN was changed on {date} at {time}. Not you? {help}"),
    feed_pb2.ACCOUNT_CHANGE_NUMBER_CHANGED: N_(
        "The phone number of your {brand} account was changed on {date} at {time}. Not you? {help}"
    ),
    feed_pb2.ACCOUNT_CHANGE_PIN_RESET: N_(
        "You have a temporary {brand} PIN. Dial {menu} to choose your own. Did not request it? {help}"
    ),
    feed_pb2.ACCOUNT_CHANGE_BLOCKED: N_(
        "Your {brand} account was blocked on {date} at {time}. Nothing can be paid from it. Need it unblocked? {help}"
    ),
    feed_pb2.ACCOUNT_CHANGE_BLOCK_TRIED: N_(
        "Someone tried to block your {brand} account from another phone, with a wrong PIN. Not you? {help}"
    ),
    feed_pb2.ACCOUNT_CHANGE_PIN_LOCKED: N_(
        "Your {brand} PIN was locked on {date} at {time} after three wrong tries. Need a new PIN? {help}"
    ),
    feed_pb2.ACCOUNT_CHANGE_VOUCHER_SECRET_WRONG: N_(
        "Wrong withdrawal codes were entered for a voucher you sent. Did you send it to the right number? {help}"
    ),
    feed_pb2.ACCOUNT_CHANGE_VOUCHER_LOCKED: N_(
        "A voucher you sent is locked after wrong withdrawal codes. You will be refunded when it expires. {help}"
    ),
    feed_pb2.ACCOUNT_CHANGE_LIMIT_SET: N_("Your own {brand} limit was set on {date} at {time}. Not you? {help}"),
    feed_pb2.ACCOUNT_CHANGE_LIMIT_RAISE_ASKED: N_(
        "Your own {brand} limit rises after {day} {time}. Not you? Change your PIN and set the limit again. {help}"
    ),
    # No name is included, because the agent may have mistyped the number.
    feed_pb2.ACCOUNT_CHANGE_REGISTERED: N_(
        "An agent registered you with {brand}. Before {day} {time} dial {menu}, give your ID number and choose a PIN. "
        "Not you? Ignore this."
    ),
    feed_pb2.ACCOUNT_CHANGE_OPENED: N_(
        "Welcome to {brand}. Your account is open: dial {menu}. Tell nobody your PIN, not even us. Questions? {help}"
    ),
    feed_pb2.ACCOUNT_CHANGE_PIN_RESET_ASKED: N_(
        "You requested a {brand} PIN reset. Set your new PIN after {day} {time}. Not you? {cancel} {help}"
    ),
    feed_pb2.ACCOUNT_CHANGE_PIN_RESET_CANCELLED: N_(
        "Your {brand} PIN reset was cancelled. Your PIN has not changed. Questions? {help}"
    ),
}


def requested(request: payments_pb2.PayRequest, writer: SmsFormatter) -> str:
    """Return the SMS to a customer who has received a payment request."""
    name = readable(request.merchant_name) or request.merchant
    reference = shown_reference(request)
    asks = _ASKS_OF_KIND.get(request.kind, _ASKS_FOR if reference else _ASKS)
    return joined(
        writer.say(asks, name=name, amount=writer.money(request.amount_minor), reference=reference),
        writer.dial(_TO_PAY, PAY_A_REQUEST, str(request.number)),
    )


def of_consent(consent: consents_pb2.PhoneConsent, writer: SmsFormatter) -> str:
    """Return the SMS about a consent. The terms would not fit, so it gives the code of the screen that shows them."""
    name, number = readable(consent.business_name) or consent.business_number, str(consent.number)
    if consent.state == consents_pb2.CONSENT_STATE_WAITING:
        to_read = writer.dial(N_("To read it, dial {code}."), ALLOW_A_BUSINESS, number)
        return joined(writer.say(_ASKS_CONSENT, name=name), to_read)
    if consent.state == consents_pb2.CONSENT_STATE_CANCELLED:
        return writer.say(N_("Permission {number} for {name} is cancelled."), name=name, number=number)
    to_cancel = writer.dial(_TO_CANCEL, END_A_CONSENT, number)
    return joined(writer.say(_ALLOWED, name=name, number=number), to_cancel)


def of_tokens(purchase: rails_pb2.Token, writer: SmsFormatter) -> list[str]:
    """Return one SMS for each prepaid token of a purchase."""
    count, name = len(purchase.tokens), readable(purchase.institution_name)
    fields = {"name": name, "reference": purchase.account, "count": str(count)}
    return [
        joined(
            writer.say(_TOKEN if count == 1 else _ONE_OF_SEVERAL, token=token, index=str(index), **fields),
            purchase.units if index == count else "",
            purchase.receipt,
        )
        for index, token in enumerate(purchase.tokens, 1)
    ]


def changed(account: feed_pb2.AccountEvent, timestamp_ns: int, writer: SmsFormatter) -> str:
    """Return the SMS about an account change, which warns the owner if a thief made it.

    It is empty for a change that only a newer node knows.
    """
    if account.change not in _CHANGES:
        return ""
    return writer.say(
        _CHANGES[account.change],
        help=writer.where_to_get_help,
        cancel=writer.dial(_TO_CANCEL, PIN_FORGOTTEN),
        **writer.moment(account.due_time_ns or timestamp_ns),
    )
