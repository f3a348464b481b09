"""This module writes the SMS messages about an overdraft: consent, draws, repayments, reminders and write-offs."""

from __future__ import annotations

from kibubu.overdraft.v1 import overdraft_pb2 as pb

from ussd_edge.menu.texts import N_
from ussd_edge.sms.formatting import SmsFormatter, readable

_SENTENCES = {
    pb.CHANGE_OPTED_IN: N_("Your {brand} overdraft from {name} is on. Not you? {help}"),
    pb.CHANGE_OPTED_OUT: N_("Your {brand} overdraft is off. Money you receive still repays any debt."),
    pb.CHANGE_DRAWN: N_("Overdraft: you borrowed {amount} for {receipt}. Fee {fee}. You owe {owed}, due {date}."),
    pb.CHANGE_REPAID: N_("{receipt} Overdraft: you repaid {amount}. You owe {owed}. Balance {balance}."),
    pb.CHANGE_DUE: N_("Overdraft: you owe {name} {owed}, due {date}. Fees so far {fee}. {advice}"),
    pb.CHANGE_OVERDUE: N_("Overdraft OVERDUE: you owe {name} {owed}, due {date}. Fees so far {fee}. {advice}"),
    pb.CHANGE_WRITTEN_OFF: N_("Overdraft: your debt of {amount} to {name} was written off. Your limit is now zero."),
}


def text_of(event: pb.OverdraftEvent, writer: SmsFormatter) -> str:
    """Return the SMS, which is empty for a change that only a newer node knows."""
    if event.change not in _SENTENCES:
        return ""
    money = writer.money
    return writer.say(
        _SENTENCES[event.change], name=readable(event.lender_name), help=writer.where_to_get_help,
        receipt=event.receipt, amount=money(event.amount_minor), fee=money(event.fee_minor),
        owed=money(event.owed_minor), balance=money(event.wallet_available_minor),
        advice=writer.where_to_get_help if event.cannot_deposit else writer.say(N_("Deposit money to repay.")),
        date=writer.moment(max(event.due_time_ns - 1, 0))["date"],
    )  # fmt: skip
