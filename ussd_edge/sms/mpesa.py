"""This module writes receipts in M-PESA's format, for bookkeeping programs that parse it. They read English only.

The missing spaces and the irregular full stops are M-PESA's, and strict parsers require them.
"""

from __future__ import annotations

from collections.abc import Mapping

from kibubu.feed.v1 import feed_pb2

from kibubu_client.currencies import currency_of
from ussd_edge.sms import sentences
from ussd_edge.sms.formatting import SmsFormatter, joined
from ussd_edge.sms.parties import Party
from ussd_edge.sms.taxes import with_taxes

_BALANCE = "New {brand} balance is {balance}."
_SENT = "{receipt} Confirmed. {amount} sent to {name} {number} on {date} at {time}. " + _BALANCE
_RECEIVED = "{receipt} Confirmed. You have received {amount} from {name} {number} on {date} at {time} " + _BALANCE
_AIRTIME = "{receipt} confirmed.You bought {amount} of airtime"
_RECEIPTS = {
    sentences.SENT: _SENT,
    sentences.RECEIVED: _RECEIVED,
    sentences.PAID: "{receipt} Confirmed. {amount} paid to {name}. on {date} at {time}." + _BALANCE,
    sentences.BILL: (
        "{receipt} Confirmed. {amount} sent to {name} for account {reference} on {date} at {time} " + _BALANCE
    ),
    sentences.AIRTIME: _AIRTIME + " on {date} at {time}." + _BALANCE,
    sentences.AIRTIME_FOR: _AIRTIME + " for {number} on {date} at {time}." + _BALANCE,
    sentences.WITHDRAWN: "{receipt} Confirmed.on {date} at {time}Withdraw {amount} from {number} - {name} " + _BALANCE,
    sentences.DEPOSITED: "{receipt} Confirmed. On {date} at {time} Give {amount} cash to {name} " + _BALANCE,
    # Few programs know M-PESA's wording for these, but all of them parse money sent and money received.
    sentences.RETURNED: _SENT,
    sentences.GOT_BACK: _RECEIVED,
    sentences.FLOAT: _SENT,
    sentences.COLLECTED: _SENT.replace("{name}", "VOUCHER"),  # some programs want a name before the number
    sentences.VOUCHER_CREDITED: _RECEIVED.replace("{name} {number}", "VOUCHER"),
    sentences.SENT_ABROAD: _SENT,
    sentences.BILL_RECEIVED: _RECEIVED,
}
# Details that the format has no place for go at the end, where parsers skip M-PESA's advertisements.
_REMARKS = {
    sentences.RETURNED: "This payment was a return.",
    sentences.GOT_BACK: "This payment was a return.",
    sentences.COLLECTED: "The voucher was collected.",
    sentences.SENT_ABROAD: "The receiver gets {gets}.",
    sentences.BILL_RECEIVED: "Account Number {reference}",
}


def has_words_for(side: Party) -> bool:
    return side.sentence in _RECEIPTS


def receipt(details: feed_pb2.PaymentEvent, side: Party, fields: Mapping[str, str], writer: SmsFormatter) -> str:
    balance = writer.money(side.available_minor or 0)
    parts = [writer.say(_RECEIPTS[side.sentence], balance=balance, **fields)]
    if side.is_payer or side.fee_minor:
        parts.append(f"Transaction cost, {writer.money(side.fee_minor)}.")
    if side.is_payer and details.HasField("payer_can_send_today_minor"):
        left = currency_of(writer.currency).plain(details.payer_can_send_today_minor)
        parts.append(f"Amount you can transact within the day is {left}.")
    parts.append(writer.say(_REMARKS.get(side.sentence, ""), **fields))
    if side.taxes:  # They come last, because programs expect M-PESA's sentences in an unbroken row.
        return with_taxes(writer, joined(*parts, f"Fee {writer.money(side.fee_minor)}."), side.taxes, "")
    return joined(*parts)
