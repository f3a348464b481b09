"""This module adds the taxes within a fee to an SMS receipt."""

from __future__ import annotations

from kibubu_client.currencies import currency_of
from kibubu_client.taxes import Taxes, taxes_text
from ussd_edge.menu.texts import N_
from ussd_edge.septets import length, to_gsm
from ussd_edge.sms.formatting import SmsFormatter, joined
from ussd_edge.sms.limits import ONE_SMS_SEPTETS_MAX, TEXT_SEPTETS_MAX

_BY_NAME, _IN_ALL = N_("Incl. {taxes}."), N_("Incl. tax {amount}.")


def with_taxes(writer: SmsFormatter, before: str, taxes: Taxes, after: str) -> str:
    """Return a receipt with its taxes after `before`, which ends with the fee.

    The receipt names each tax, unless giving only their sum saves a part of the SMS or keeps the text whole.
    """
    currency = currency_of(writer.currency)
    by_name = writer.say(_BY_NAME, taxes=taxes_text(taxes, currency))
    in_all = writer.say(_IN_ALL, amount=currency.plain(sum(minor for _, minor in taxes)))
    return min(joined(before, by_name, after), joined(before, in_all, after), key=_parts)


def _parts(text: str) -> int:
    septets = length(to_gsm(text))
    return 1 + (septets > ONE_SMS_SEPTETS_MAX) + (septets > TEXT_SEPTETS_MAX)
