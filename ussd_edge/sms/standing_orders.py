"""This module writes the SMS messages about standing orders. A paid instalment gets the usual receipt instead."""

from __future__ import annotations

from kibubu.standing_orders.v1 import standing_orders_pb2 as pb

from kibubu_client.country_clock import date_of_day
from ussd_edge.menu.standing_order_journeys import CANCEL, RESUME, shown_payee
from ussd_edge.menu.texts import N_
from ussd_edge.sms.formatting import SmsFormatter, joined, readable
from ussd_edge.sms.parties import NOTIFIED_REFUSALS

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
_ASKED = N_("{name} asks for a standing order of {amount}. Approve it only if you requested this.")


def text_of(event: pb.StandingOrderEvent, writer: SmsFormatter) -> str:
    order, terms, date = event.order, event.order.terms, date_of_day(event.order.next_day)
    payee = shown_payee(terms.kind, terms.payee, terms.currency)
    name = (readable(order.payee_name) or payee) if payee else writer.say(N_("my savings"))
    number, amount = str(order.number), writer.money(terms.amount_minor)
    fields = {"number": number, "amount": amount, "name": name, "date": f"{date.day}/{date.month}/{date:%y}"}
    to_resume = writer.dial(N_("Dial {code}."), RESUME, number)
    if event.occasion == pb.OCCASION_NOT_PAID:
        if event.status_name in NOTIFIED_REFUSALS:  # The payment's own SMS reports these.
            return ""
        reason = _REASONS.get(event.status_name)
        advice = writer.say(reason) if reason else writer.where_to_get_help
        return joined(writer.say(_NOT_PAID, **fields), advice, to_resume if reason == _NEEDS_PIN else "")
    if order.state == pb.ORDER_STATE_NEEDS_PIN:
        return joined(writer.say(_DUE, **fields), writer.say(_NEEDS_PIN), to_resume)
    if order.state == pb.ORDER_STATE_ACTIVE:
        return joined(writer.say(_DUE, **fields), writer.dial(N_("To cancel, dial {code}."), CANCEL, number))
    if order.state == pb.ORDER_STATE_REQUESTED:
        return joined(writer.say(_ASKED, **fields), to_resume)
    return writer.say(_PAUSED if order.state == pb.ORDER_STATE_PAUSED else _CANCELLED, **fields)
