"""This module writes the SMS messages about a fraud report. None of them names the other party."""

from __future__ import annotations

from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb

from ussd_edge.menu.texts import N_
from ussd_edge.sms.formatting import SmsFormatter

_SENTENCES = {
    pb.REPORT_OCCASION_REPORTED: N_(
        "We received your fraud report {number}. We never call for your PIN or for a fee. Not you? {help}"
    ),
    pb.REPORT_OCCASION_REJECTED: N_("We could not confirm your fraud report {number}, and have closed it. {help}"),
    pb.REPORT_OCCASION_RETURNED: N_("Fraud report {number}: {amount} was returned to your account."),
    pb.REPORT_OCCASION_REIMBURSED: N_("Fraud report {number}: {brand} has paid {amount} into your account."),
    pb.REPORT_OCCASION_HELD: N_(
        "{amount} is on hold until {day} {time}: money that you received is disputed (case {number}). {help}"
    ),
    pb.REPORT_OCCASION_RELEASED: N_("Case {number}: the hold on {amount} has ended."),
    pb.REPORT_OCCASION_TAKEN_BACK: N_(
        "Case {number}: {amount} was taken from your account and returned to a victim of fraud. {help}"
    ),
}


def text_of(event: pb.FraudReportEvent, writer: SmsFormatter) -> str:
    """Return the message, or "" for an occasion that only a newer node knows."""
    if event.occasion not in _SENTENCES:
        return ""
    fields = {"number": str(event.number), "amount": writer.money(event.amount_minor), "help": writer.where_to_get_help}
    return writer.say(_SENTENCES[event.occasion], **fields, **writer.moment(event.hold_end_ns))
