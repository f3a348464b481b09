"""What a customer reads that is no payment: a business asks for one, the PIN is another, the account is blocked."""

from __future__ import annotations

from collections.abc import Mapping

from kibubu.feed.v1 import feed_pb2

from ussd_edge.menu.journeys import PAY_A_REQUEST
from ussd_edge.menu.texts import N_, Sentences
from ussd_edge.septets import shortened
from ussd_edge.sms.limits import NAME_SEPTETS_MAX
from ussd_edge.sms.seam import Sms
from ussd_edge.sms.writing import Style, dial, moment, money

_ASKS = N_("{name} asks you to pay {amount}. Pay only what you have ordered.")
_TO_PAY = N_("To pay, dial {code}.")
_ACCOUNT = {
    feed_pb2.ACCOUNT_CHANGE_PIN_CHANGED: N_(
        "Your {brand} PIN was changed on {date} at {time}. If it was not you, call customer care at once."
    ),
    feed_pb2.ACCOUNT_CHANGE_PIN_RESET: N_(
        "You have a temporary {brand} PIN: choose your own now. If you did not ask for it, call customer care at once."
    ),
    feed_pb2.ACCOUNT_CHANGE_BLOCKED: N_(
        "Your {brand} account was blocked on {date} at {time}. Nothing can be paid from it until customer care opens it"
        "."
    ),
}


def requested(event: feed_pb2.Event, words_of: Mapping[str, Sentences], style: Style) -> Sms:
    """To a customer whom a business asks to pay."""
    request, language = event.pay_request.request, event.pay_request.payer_language
    words = words_of[language if language in words_of else style.default_language]
    name = shortened(request.merchant_name or request.merchant, NAME_SEPTETS_MAX)
    text = words(_ASKS).format(name=name, amount=money(request.amount_minor, request.currency))
    text += dial(_TO_PAY, PAY_A_REQUEST, request.number, words, style)
    return Sms(f"{event.position}.{event.offset}.payer", request.payer_msisdn, text, event.timestamp_ns)


def changed(event: feed_pb2.Event, words_of: Mapping[str, Sentences], style: Style) -> Sms:
    """Tells the owner that the PIN or state of the account changed, in case a thief did it."""
    account = event.account
    language = account.language if account.language in words_of else style.default_language
    text = words_of[language](_ACCOUNT[account.change]).format(
        brand=style.brand, **moment(event.timestamp_ns, language, style)
    )
    return Sms(f"{event.position}.{event.offset}.owner", account.msisdn, text, event.timestamp_ns)
