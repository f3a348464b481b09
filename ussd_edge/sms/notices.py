"""This module writes the SMS messages that are not receipts.

They cover requests, consents, tokens, account changes, fraud reports, overdrafts and standing orders. No message about
a fraud report names the other party. A standing order's paid instalment gets the usual receipt instead.
"""

from __future__ import annotations

from kibubu.consents.v1 import consents_pb2
from kibubu.feed.v1 import feed_pb2
from kibubu.fraud_reports.v1 import fraud_reports_pb2
from kibubu.overdraft.v1 import overdraft_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.rails.v1 import rails_pb2
from kibubu.standing_orders.v1 import standing_orders_pb2

from kibubu_client.country_clock import date_of_day
from ussd_edge.menu import journeys
from ussd_edge.menu.payment_texts import shown_reference
from ussd_edge.menu.texts import N_
from ussd_edge.sms.formatting import SmsFormatter, joined, readable
from ussd_edge.sms.sentences import of_refusal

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
        writer.dial(_TO_PAY, journeys.PAY_A_REQUEST, str(request.number)),
    )


def of_consent(consent: consents_pb2.PhoneConsent, writer: SmsFormatter) -> str:
    """Return the SMS about a consent. The terms would not fit, so it gives the code of the screen that shows them."""
    name, number = readable(consent.business_name) or consent.business_number, str(consent.number)
    if consent.state == consents_pb2.CONSENT_STATE_WAITING:
        to_read = writer.dial(N_("To read it, dial {code}."), journeys.ALLOW_A_BUSINESS, number)
        return joined(writer.say(_ASKS_CONSENT, name=name), to_read)
    if consent.state == consents_pb2.CONSENT_STATE_CANCELLED:
        return writer.say(N_("Permission {number} for {name} is cancelled."), name=name, number=number)
    to_cancel = writer.dial(_TO_CANCEL, journeys.END_A_CONSENT, number)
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
        cancel=writer.dial(_TO_CANCEL, journeys.PIN_FORGOTTEN),
        **writer.moment(account.due_time_ns or timestamp_ns),
    )


_FRAUD_REPORT_SENTENCES = {
    fraud_reports_pb2.REPORT_OCCASION_REPORTED: N_(
        "We received your fraud report {number}. We never call for your PIN or for a fee. Not you? {help}"
    ),
    fraud_reports_pb2.REPORT_OCCASION_REJECTED: N_(
        "We could not confirm your fraud report {number}, and have closed it. {help}"
    ),
    fraud_reports_pb2.REPORT_OCCASION_RETURNED: N_("Fraud report {number}: {amount} was returned to your account."),
    fraud_reports_pb2.REPORT_OCCASION_REIMBURSED: N_(
        "Fraud report {number}: {brand} has paid {amount} into your account."
    ),
    fraud_reports_pb2.REPORT_OCCASION_HELD: N_(
        "{amount} is on hold until {day} {time}: money that you received is disputed (case {number}). {help}"
    ),
    fraud_reports_pb2.REPORT_OCCASION_RELEASED: N_("Case {number}: the hold on {amount} has ended."),
    fraud_reports_pb2.REPORT_OCCASION_TAKEN_BACK: N_(
        "Case {number}: {amount} was taken from your account and returned to a victim of fraud. {help}"
    ),
}


def of_fraud_report(event: fraud_reports_pb2.FraudReportEvent, writer: SmsFormatter) -> str:
    """Return the message, or "" for an occasion that only a newer node knows."""
    if event.occasion not in _FRAUD_REPORT_SENTENCES:
        return ""
    fields = {"number": str(event.number), "amount": writer.money(event.amount_minor), "help": writer.where_to_get_help}
    return writer.say(_FRAUD_REPORT_SENTENCES[event.occasion], **fields, **writer.moment(event.hold_end_ns))


_OVERDRAFT_SENTENCES = {
    overdraft_pb2.CHANGE_OPTED_IN: N_("Your {brand} overdraft from {name} is on. Not you? {help}"),
    overdraft_pb2.CHANGE_OPTED_OUT: N_("Your {brand} overdraft is off. Money you receive still repays any debt."),
    overdraft_pb2.CHANGE_DRAWN: N_(
        "Overdraft: you borrowed {amount} for {receipt}. Fee {fee}. You owe {owed}, due {date}."
    ),
    overdraft_pb2.CHANGE_REPAID: N_("{receipt} Overdraft: you repaid {amount}. You owe {owed}. Balance {balance}."),
    overdraft_pb2.CHANGE_DUE: N_("Overdraft: you owe {name} {owed}, due {date}. Fees so far {fee}. {advice}"),
    overdraft_pb2.CHANGE_OVERDUE: N_(
        "Overdraft OVERDUE: you owe {name} {owed}, due {date}. Fees so far {fee}. {advice}"
    ),
    overdraft_pb2.CHANGE_WRITTEN_OFF: N_(
        "Overdraft: your debt of {amount} to {name} was written off. Your limit is now zero."
    ),
}


def of_overdraft(event: overdraft_pb2.OverdraftEvent, writer: SmsFormatter) -> str:
    """Return the SMS, which is empty for a change that only a newer node knows."""
    if event.change not in _OVERDRAFT_SENTENCES:
        return ""
    money = writer.money
    return writer.say(
        _OVERDRAFT_SENTENCES[event.change], name=readable(event.lender_name), help=writer.where_to_get_help,
        receipt=event.receipt, amount=money(event.amount_minor), fee=money(event.fee_minor),
        owed=money(event.owed_minor), balance=money(event.wallet_available_minor),
        advice=writer.where_to_get_help if event.cannot_deposit else writer.say(N_("Deposit money to repay.")),
        date=writer.moment(max(event.due_time_ns - 1, 0))["date"],
    )  # fmt: skip


_DUE = N_("Standing order {number}: {amount} to {name} is due on {date}.")
_NOT_PAID = N_("Standing order {number}: {amount} to {name} was NOT paid for {date}.")
_PAUSED, _CANCELLED = N_("Standing order {number} is paused."), N_("Standing order {number} is cancelled.")
_NEEDS_PIN = N_("Resume it with your PIN.")
_REASONS = {
    "pin_not_set": _NEEDS_PIN,
    "price_has_changed": _NEEDS_PIN,
    "payee_not_found": N_("This recipient was not found."),
    "quote_has_expired": N_("The number has a new owner."),
    "request_expired": N_("Our service was down. Pay it yourself."),
}
_ORDER_ASKED = N_("{name} asks for a standing order of {amount}. Approve it only if you requested this.")


def of_standing_order(event: standing_orders_pb2.StandingOrderEvent, writer: SmsFormatter) -> str:
    order, terms, date = event.order, event.order.terms, date_of_day(event.order.next_day)
    payee = journeys.standing_order_payee(terms.kind, terms.payee, terms.currency)
    name = (readable(order.payee_name) or payee) if payee else writer.say(N_("my savings"))
    number, amount = str(order.number), writer.money(terms.amount_minor)
    fields = {"number": number, "amount": amount, "name": name, "date": f"{date.day}/{date.month}/{date:%y}"}
    to_resume = writer.dial(N_("Dial {code}."), journeys.RESUME_ORDER, number)
    if event.occasion == standing_orders_pb2.OCCASION_NOT_PAID:
        if of_refusal(terms.kind, event.status_name):  # The payment's own SMS reports it.
            return ""
        reason = _REASONS.get(event.status_name)
        advice = writer.say(reason) if reason else writer.where_to_get_help
        return joined(writer.say(_NOT_PAID, **fields), advice, to_resume if reason == _NEEDS_PIN else "")
    if order.state == standing_orders_pb2.ORDER_STATE_NEEDS_PIN:
        return joined(writer.say(_DUE, **fields), writer.say(_NEEDS_PIN), to_resume)
    if order.state == standing_orders_pb2.ORDER_STATE_ACTIVE:
        return joined(writer.say(_DUE, **fields), writer.dial(_TO_CANCEL, journeys.CANCEL_ORDER, number))
    if order.state == standing_orders_pb2.ORDER_STATE_REQUESTED:
        return joined(writer.say(_ORDER_ASKED, **fields), to_resume)
    return writer.say(_PAUSED if order.state == standing_orders_pb2.ORDER_STATE_PAUSED else _CANCELLED, **fields)
