"""This module writes the SMS messages about savings. Interest causes none."""

from __future__ import annotations

from kibubu.savings.v1 import savings_pb2 as pb

from ussd_edge.menu.texts import N_
from ussd_edge.sms.formatting import SmsFormatter

SAVED = N_("{receipt} Confirmed. {amount} moved to savings. Saved: {saved}.")
WITHDRAWN = N_("{receipt} Confirmed. {amount} moved from savings. Saved: {saved}.")
LOCKED = N_("{receipt} Confirmed. {amount} locked. Locked in all: {saved}.")
_NOTICES = {
    pb.SAVINGS_ACTION_OPEN: N_("Your {brand} savings account is open."),
    pb.SAVINGS_ACTION_DECLINE_INTEREST: N_("Your savings no longer earn interest. Not you? {help}"),
    pb.SAVINGS_ACTION_ACCEPT_INTEREST: N_("Your savings earn interest from today."),
    pb.SAVINGS_ACTION_START_LOCK: N_("Your savings lock has a target of {amount} and ends on {date}."),
    pb.SAVINGS_ACTION_UNLOCK_EARLY: N_("Your locked savings will be released early, on {date}. Not you? {help}"),
    pb.SAVINGS_ACTION_RELEASE: N_("Your lock has ended. {amount} is now in your savings account."),
}


def notice(event: pb.SavingsEvent, writer: SmsFormatter) -> str:
    """Return the SMS about an event. It is empty for an action that only a newer node knows."""
    if event.action not in _NOTICES:
        return ""
    amount, when = writer.money(event.amount_minor), writer.moment(event.release_time_ns)
    return writer.say(_NOTICES[event.action], amount=amount, help=writer.where_to_get_help, **when)
